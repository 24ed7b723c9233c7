//! JSON-RPC batches, which only revision 2025-03-26 allows. Source: MCP 2025-03-26, "Batching"
//! and "Sending Messages to the Server".

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use http::{HeaderMap, StatusCode};

use super::session::Handler;
use super::{Serving, Sessions, request};
use crate::fault::{self, Fault};
use crate::message::{InvalidMessage, Message};
use crate::reply::{Reply, ReplyMessage};
use crate::version;

impl Sessions {
    /// Handles each message of a batch separately and merges the responses into one stream.
    /// One invalid message rejects the whole batch.
    pub async fn answer_all(&self, headers: &HeaderMap, batch: &[u8], serving: Serving) -> Reply {
        let session = match self.of(headers, &serving) {
            Ok(session) => session,
            Err(fault) => return Reply::fault(None, fault),
        };
        let messages = match read(batch, session.version) {
            Ok(messages) => messages,
            Err(InvalidMessage { id, fault }) => {
                return Reply::fault(id.as_ref(), fault.status(StatusCode::BAD_REQUEST));
            }
        };
        let mut answers = Vec::new();
        for message in messages {
            match message {
                Message::Request { id, method, params } => {
                    let session = Arc::clone(&session);
                    let handler = Handler::new(headers, &serving);
                    answers.push(request::pieces(session, id, method, params, handler));
                }
                other => drop(self.answer(headers, other, serving.clone()).await),
            }
        }
        if answers.is_empty() {
            return Reply::empty(StatusCode::ACCEPTED);
        }
        let answers = stream::select_all(answers).map(|piece| match piece {
            // Other responses of the batch may follow, so this one must not end the stream.
            ReplyMessage::Last(_, body) => ReplyMessage::Message(body),
            more => more,
        });
        Reply::events(answers.boxed())
    }
}

fn read(batch: &[u8], version: &str) -> Result<Vec<Message>, InvalidMessage> {
    if version != version::BATCHES {
        // `Message::read` rejects batches.
        return Message::read(batch).map(|message| vec![message]);
    }
    let messages = Message::read_all(batch)?;
    for message in &messages {
        if let Message::Request { id, method, .. } = message
            && method == "initialize"
        {
            let message = "`initialize` must not be part of a batch";
            return Err(InvalidMessage {
                id: Some(id.clone()),
                fault: Fault::new(fault::INVALID_REQUEST, message),
            });
        }
    }
    Ok(messages)
}
