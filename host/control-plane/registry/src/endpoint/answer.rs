//! The request and response JSON of an OpenAI-compatible embeddings endpoint. Pure. Source:
//! OpenAI API reference, `POST /embeddings`.

use super::fit::{NUMBERS_MAX, fit};
use crate::encode::EncodeError;
use kgents_encoder::Embedding;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
struct EmbeddingsRequest<'a> {
    model: &'a str,
    input: &'a [&'a str],
    /// Always `float`: not every server supports base64.
    encoding_format: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    dimensions: Option<usize>,
}

/// The fields of the response that the mesh uses.
#[derive(Deserialize)]
struct EmbeddingsResponse {
    data: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    /// The index of the input text. Some servers omit it and keep the input order.
    index: Option<usize>,
    embedding: Vec<f32>,
}

/// The embeddings of a response, converted to the mesh's dimensions.
#[derive(Debug, PartialEq)]
pub struct Vectors {
    /// In the order of the texts.
    pub fitted: Vec<Embedding>,
    /// The dimensions before conversion.
    pub dimensions: usize,
}

/// Serializes an embeddings request.
pub(super) fn request_body(model: &str, dimensions: Option<usize>, texts: &[&str]) -> Vec<u8> {
    let request = EmbeddingsRequest {
        model,
        input: texts,
        encoding_format: "float",
        dimensions,
    };
    // Text and numbers: this cannot fail.
    serde_json::to_vec(&request).unwrap_or_default()
}

/// Parses the response to a request with `texts` inputs, at least one. Fails with
/// [`EncodeError::Answer`].
pub fn read(body: &[u8], texts: usize) -> Result<Vectors, EncodeError> {
    let invalid = EncodeError::Answer;
    let response: EmbeddingsResponse = serde_json::from_slice(body)
        .map_err(|_| invalid("a response that is not a list of embeddings"))?;
    if response.data.len() != texts {
        return Err(invalid("a different number of vectors than texts"));
    }
    let rows = in_order(response.data)?;
    let dimensions = rows.first().map_or(0, Vec::len);
    if rows.iter().any(|row| row.len() != dimensions) {
        return Err(invalid("vectors of different lengths"));
    }
    if dimensions > NUMBERS_MAX {
        return Err(invalid("a vector with more than 16,384 dimensions"));
    }
    let fitted: Option<Vec<Embedding>> = rows.iter().map(|row| fit(row)).collect();
    let fitted = fitted.ok_or(invalid("a vector that is empty, all zero, or not finite"))?;
    Ok(Vectors { fitted, dimensions })
}

/// Sorts the vectors into the order of the input texts.
fn in_order(rows: Vec<Row>) -> Result<Vec<Vec<f32>>, EncodeError> {
    let mut slots: Vec<Option<Vec<f32>>> = rows.iter().map(|_| None).collect();
    for (position, row) in rows.into_iter().enumerate() {
        let slot = slots.get_mut(row.index.unwrap_or(position));
        let free = slot.filter(|slot| slot.is_none());
        let free = free.ok_or(EncodeError::Answer(
            "vectors whose indices do not match the texts",
        ))?;
        *free = Some(row.embedding);
    }
    Ok(slots.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_request_has_the_model_texts_and_format() {
        let body_json = |dimensions| {
            let body = request_body("m\"1", dimensions, &["a", "b"]);
            serde_json::from_slice::<serde_json::Value>(&body).unwrap()
        };
        let plain =
            serde_json::json!({"model": "m\"1", "input": ["a", "b"], "encoding_format": "float"});
        assert_eq!(body_json(None), plain);
        let mut shortened = plain;
        shortened["dimensions"] = 384.into();
        assert_eq!(body_json(Some(384)), shortened);
    }

    #[test]
    fn vectors_come_in_the_order_of_their_indices() {
        let body = br#"{"object":"list","data":[{"index":1,"embedding":[0,2]},
            {"index":0,"object":"embedding","embedding":[1e0,0]}],"usage":{"total_tokens":2}}"#;
        let vectors = read(body, 2).unwrap();
        assert_eq!(vectors.dimensions, 2);
        assert_eq!(
            vectors.fitted,
            [fit(&[1.0, 0.0]), fit(&[0.0, 1.0])].map(Option::unwrap)
        );
        let without = br#"{"data":[{"embedding":[1,0]},{"embedding":[0,2]}]}"#;
        assert_eq!(read(without, 2).unwrap(), vectors);
    }

    #[test]
    fn invalid_responses_are_rejected_with_a_reason() {
        let row = |numbers: &str| format!(r#"{{"data":[{{"index":0,"embedding":[{numbers}]}}]}}"#);
        let cases = [
            (String::new(), "not a list of embeddings"),
            ("null".to_owned(), "not a list of embeddings"),
            (
                r#"{"data":[{"index":0,"embedd"#.to_owned(),
                "not a list of embeddings",
            ),
            (
                r#"{"error":{"message":"no"}}"#.to_owned(),
                "not a list of embeddings",
            ),
            (
                r#"{"data":[{"embedding":"AACAPw=="}]}"#.to_owned(),
                "not a list of embeddings",
            ),
            (row("NaN"), "not a list of embeddings"),
            (row("-Infinity"), "not a list of embeddings"),
            (row("null"), "not a list of embeddings"),
            (row("1e999"), "not a list of embeddings"),
            // Too large for an `f32`: rejected by the parser, or as not finite.
            (row("1e39"), "the encoder returned"),
            (row("0,0,-0.0"), "empty, all zero, or not finite"),
            (row(""), "empty, all zero, or not finite"),
            (r#"{"data":[]}"#.to_owned(), "a different number"),
            (
                row("1").replace("[{", "[{\"embedding\":[1]},{"),
                "a different number",
            ),
            (row("1").replace("\"index\":0", "\"index\":1"), "indices"),
            (row(&vec!["1"; NUMBERS_MAX + 1].join(",")), "more than"),
        ];
        for (body, word) in cases {
            let error = read(body.as_bytes(), 1).unwrap_err();
            assert_eq!(error.code(), "encoder-answer");
            assert!(error.to_string().contains(word), "{error}");
        }
        let twice = br#"{"data":[{"index":0,"embedding":[1]},{"index":0,"embedding":[1]}]}"#;
        assert!(read(twice, 2).unwrap_err().to_string().contains("indices"));
        let uneven = br#"{"data":[{"embedding":[1]},{"embedding":[1,2]}]}"#;
        assert!(read(uneven, 2).unwrap_err().to_string().contains("lengths"));
    }

    proptest! {
        #[test]
        fn no_answer_makes_the_reader_panic(
            body in "[\\[\\]{}\",:0-9eE.-]{0,40}|\\{\"data\":\\[(\\{\"embedding\":\\[[0-9e,-]{0,9}\\]\\},?){0,3}\\]\\}",
            texts in 1usize..4,
        ) {
            let _ = read(body.as_bytes(), texts);
        }
    }
}
