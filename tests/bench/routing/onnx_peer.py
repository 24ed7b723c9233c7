"""The peer of the sentence encoder: ONNX Runtime with the int8 export of the same model.

Reads one JSON list of token ids per line, embeds it on one thread, and prints the CPU time in
nanoseconds. Tokenizing and pooling are not counted.
"""

import json
import sys
import time

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download

REPOSITORY = "Xenova/all-MiniLM-L6-v2"
MODEL = "onnx/model_quantized.onnx"


def main() -> None:
    options = onnxruntime.SessionOptions()
    # More threads spin while they wait, which would cost the peer more CPU time.
    options.intra_op_num_threads = 1
    session = onnxruntime.InferenceSession(hf_hub_download(REPOSITORY, MODEL), options)
    for line in sys.stdin:
        ids = np.array([json.loads(line)], dtype=np.int64)
        inputs = {
            "input_ids": ids,
            "attention_mask": np.ones_like(ids),
            "token_type_ids": np.zeros_like(ids),
        }
        began = time.thread_time_ns()
        session.run(None, inputs)
        print(time.thread_time_ns() - began, flush=True)


if __name__ == "__main__":
    main()
