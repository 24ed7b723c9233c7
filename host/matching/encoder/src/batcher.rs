//! Dynamic batching: inputs that wait for a CPU are computed together.
//!
//! There is no timer and no thread. An input that finds a free CPU is computed at once, on its
//! caller's thread. When a batch ends, the caller that has waited longest computes the next one.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Groups the inputs of concurrent callers, first come, first served.
#[derive(Debug)]
pub(crate) struct Batcher<Input, Output> {
    /// The largest sum of the sizes in a batch of several inputs.
    size_max: usize,
    state: Mutex<State<Input, Output>>,
}

#[derive(Debug)]
struct State<Input, Output> {
    /// How many more batches may run now.
    ///
    /// INVARIANT: `queue` is empty unless this is 0.
    free_slots: usize,
    queue: VecDeque<Waiter<Input, Output>>,
}

#[derive(Debug)]
struct Waiter<Input, Output> {
    input: Input,
    size: usize,
    wake: Sender<Turn<Input, Output>>,
}

/// The message that ends a caller's wait.
#[derive(Debug)]
enum Turn<Input, Output> {
    /// Another caller has computed the output.
    Done(Output),
    /// The caller has a slot, and computes this batch. Its own input is the first.
    Compute(Vec<Waiter<Input, Output>>),
}

impl<Input: Clone, Output> Batcher<Input, Output> {
    /// Creates a batcher that runs up to `slots` batches at once.
    pub(crate) fn new(slots: usize, size_max: usize) -> Self {
        let state = State {
            free_slots: slots.max(1),
            queue: VecDeque::new(),
        };
        Self {
            size_max,
            state: Mutex::new(state),
        }
    }

    /// Returns the output for `input`, or `None` if `compute` returned too few. `compute` maps inputs
    /// to outputs in order, and must be the same function for all callers.
    pub(crate) fn run(
        &self,
        input: Input,
        size: usize,
        compute: impl Fn(&[Input]) -> Vec<Output>,
    ) -> Option<Output> {
        let Some(turn) = self.enqueue(&input, size) else {
            let _slot = Slot(self);
            return compute(&[input]).pop();
        };
        let batch = match turn.recv() {
            Ok(Turn::Done(output)) => return Some(output),
            Ok(Turn::Compute(batch)) => batch,
            // The caller that computed the batch has panicked, perhaps on another input.
            Err(_) => return compute(&[input]).pop(),
        };
        let _slot = Slot(self);
        let waiters = batch.into_iter().map(|waiter| (waiter.input, waiter.wake));
        let (inputs, wakes): (Vec<_>, Vec<_>) = waiters.unzip();
        let mut outputs = compute(&inputs).into_iter();
        let own = outputs.next();
        for (wake, output) in wakes.iter().skip(1).zip(outputs) {
            // A waiter blocks until it receives, so sending cannot fail.
            let _ = wake.send(Turn::Done(output));
        }
        own
    }

    /// Takes a free slot and returns `None`, or else joins the queue.
    fn enqueue(&self, input: &Input, size: usize) -> Option<Receiver<Turn<Input, Output>>> {
        let mut state = self.lock();
        if state.free_slots > 0 {
            state.free_slots -= 1;
            return None;
        }
        let (wake, turn) = channel();
        state.queue.push_back(Waiter {
            input: input.clone(),
            size,
            wake,
        });
        Some(turn)
    }
}

impl<Input, Output> Batcher<Input, Output> {
    /// Passes a slot to the next batch, or frees it.
    fn release(&self) {
        let mut state = self.lock();
        let Some(first) = state.queue.pop_front() else {
            state.free_slots += 1;
            return;
        };
        let wake = first.wake.clone();
        let mut size = first.size;
        let mut batch = vec![first];
        while let Some(next) = state
            .queue
            .pop_front_if(|next| size + next.size <= self.size_max)
        {
            size += next.size;
            batch.push(next);
        }
        drop(state);
        // A waiter blocks until it receives, so sending cannot fail.
        let _ = wake.send(Turn::Compute(batch));
    }

    fn lock(&self) -> MutexGuard<'_, State<Input, Output>> {
        // No computation runs under the lock, so a panic leaves the state whole.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Releases a slot when its batch ends, also after a panic.
struct Slot<'a, Input, Output>(&'a Batcher<Input, Output>);

impl<Input, Output> Drop for Slot<'_, Input, Output> {
    fn drop(&mut self) {
        self.0.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    /// The input on which [`run_queued`] panics.
    const POISON: usize = 13;

    fn doubled(inputs: &[usize]) -> Vec<usize> {
        inputs.iter().map(|input| input * 2).collect()
    }

    /// Queues `inputs` in order behind a running batch. An input is its own size, and a batch holds 20.
    /// Returns the batches, and each caller's output unless it panicked.
    fn run_queued(inputs: &[usize]) -> (Vec<Vec<usize>>, Vec<Option<usize>>) {
        let batcher = Batcher::new(1, 20);
        let batches = Mutex::new(Vec::new());
        let compute = |inputs: &[usize]| {
            batches.lock().unwrap().push(inputs.to_vec());
            assert!(!inputs.contains(&POISON));
            doubled(inputs)
        };
        assert!(batcher.enqueue(&0, 0).is_none());
        let outputs = thread::scope(|scope| {
            let mut callers = Vec::new();
            for input in inputs {
                callers.push(scope.spawn(|| batcher.run(*input, *input, compute)));
                while batcher.lock().queue.len() < callers.len() {
                    thread::yield_now();
                }
            }
            batcher.release();
            let outputs = callers.into_iter().map(|caller| caller.join().ok()?);
            outputs.collect()
        });
        assert_eq!(batcher.lock().free_slots, 1);
        (batches.into_inner().unwrap(), outputs)
    }

    #[test]
    fn a_lone_input_is_computed_at_once_on_its_own_thread() {
        let caller = thread::current().id();
        let batcher = Batcher::new(1, 20);
        for input in [1, 50] {
            let output = batcher.run(input, input, |inputs| {
                assert_eq!(thread::current().id(), caller);
                doubled(inputs)
            });
            assert_eq!(output, Some(input * 2));
        }
    }

    #[test]
    fn waiting_inputs_share_batches_in_order_of_arrival() {
        let (batches, outputs) = run_queued(&[5, 6, 9, 1, 30, 2]);
        assert_eq!(batches, [vec![5, 6, 9], vec![1], vec![30], vec![2]]);
        assert_eq!(outputs, [10, 12, 18, 2, 60, 4].map(Some));
    }

    #[test]
    fn a_panic_leaves_no_caller_waiting() {
        let (_, outputs) = run_queued(&[POISON, 3, 4, 19]);
        assert_eq!(outputs, [None, Some(6), Some(8), Some(38)]);
    }

    #[test]
    fn every_caller_gets_its_own_output_under_contention() {
        let batcher = &Batcher::new(2, 4);
        thread::scope(|scope| {
            for caller in 0..16 {
                scope.spawn(move || {
                    for input in (0..500).map(|round| round * 16 + caller) {
                        assert_eq!(batcher.run(input, 1, doubled), Some(input * 2));
                    }
                });
            }
        });
        assert_eq!(batcher.lock().free_slots, 2);
    }
}
