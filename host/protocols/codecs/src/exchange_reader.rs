//! State machine with which a gateway reads the nucleus's response lines and checks their
//! order.

use std::collections::VecDeque;

use kgents_types::{Failure, Payload, ReplyHead};

use crate::exchange_wire::{Line, Lines, WireError};

/// The gateway's next action.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Send this unary response and finish.
    Answer(ReplyHead, Result<Payload, Failure>),
    /// Begin a stream of events.
    Begin(ReplyHead),
    /// Send an event; a failure is the last.
    Event(Result<Payload, Failure>),
    /// Send a keep-alive to the caller.
    Heartbeat,
    /// End the stream.
    End,
}

/// Reads one response. Call [`ExchangeReader::step`] until it returns `None`, then feed the next
/// chunk.
#[derive(Debug)]
pub struct ExchangeReader {
    lines: Lines,
    state: State,
    steps: VecDeque<Step>,
    error: Option<WireError>,
    heartbeats: u64,
}

/// The last significant line that was read.
#[derive(Debug)]
enum State {
    Start,
    Head(ReplyHead),
    Answer(ReplyHead, Result<Payload, Failure>),
    Events,
    LastEvent,
    End,
}

impl ExchangeReader {
    /// Creates a reader with a size limit per line.
    #[must_use]
    pub fn new(line_bytes_max: usize) -> Self {
        Self {
            lines: Lines::new(line_bytes_max),
            state: State::Start,
            steps: VecDeque::new(),
            error: None,
            heartbeats: 0,
        }
    }

    /// The number of heartbeats so far, including those before the head, which are no steps.
    #[must_use]
    pub const fn heartbeats(&self) -> u64 {
        self.heartbeats
    }

    /// Returns the next step, or `None` if more input is needed.
    ///
    /// # Errors
    /// The response is invalid; no steps follow. An error after a stream's last event is ignored,
    /// because the response is already complete.
    pub fn step(&mut self) -> Result<Option<Step>, WireError> {
        if let Some(step) = self.steps.pop_front() {
            return Ok(Some(step));
        }
        self.error.map_or(Ok(None), Err)
    }

    /// Whether the response has ended or failed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.error.is_some() || matches!(self.state, State::End)
    }

    /// Processes a chunk of the response body.
    pub fn feed(&mut self, chunk: &[u8]) {
        if self.is_over() {
            return;
        }
        let Self {
            lines,
            state,
            steps,
            heartbeats,
            ..
        } = self;
        let mut out_of_order = None;
        let read = lines.feed(chunk, |line| {
            *heartbeats += u64::from(matches!(line, Line::Heartbeat));
            if out_of_order.is_none() {
                out_of_order = state.take(line, steps).err();
            }
        });
        if let Some(error) = out_of_order.or(read.err()) {
            self.fail(error);
        }
    }

    /// Signals the end of the body, whether complete or not.
    pub fn close(&mut self) {
        if !self.is_over() {
            self.fail(WireError::CutOff);
        }
    }

    fn fail(&mut self, error: WireError) {
        match self.state {
            State::End => {}
            State::LastEvent => {
                self.state = State::End;
                self.steps.push_back(Step::End);
            }
            _ => self.error = Some(error),
        }
    }
}

impl State {
    fn take(&mut self, line: Line, steps: &mut VecDeque<Step>) -> Result<(), WireError> {
        let before = std::mem::replace(self, Self::End);
        *self = match (before, line) {
            (Self::Start, Line::Head { head, stream: true }) => {
                steps.push_back(Step::Begin(head));
                Self::Events
            }
            (Self::Start, Line::Head { head, .. }) => Self::Head(head),
            (Self::Head(head), Line::Answer(payload)) => Self::Answer(head, Ok(payload)),
            (Self::Head(head), Line::Failure(failure)) => Self::Answer(head, Err(failure)),
            (Self::Answer(head, result), Line::End) => {
                steps.push_back(Step::Answer(head, result));
                Self::End
            }
            (Self::Events, Line::Event(payload)) => {
                steps.push_back(Step::Event(Ok(payload)));
                Self::Events
            }
            (Self::Events, Line::Failure(failure)) => {
                steps.push_back(Step::Event(Err(failure)));
                Self::LastEvent
            }
            (Self::Events | Self::LastEvent, Line::End) => {
                steps.push_back(Step::End);
                Self::End
            }
            (Self::Events, Line::Heartbeat) => {
                steps.push_back(Step::Heartbeat);
                Self::Events
            }
            // A unary response has no stream on which to forward a heartbeat.
            (before @ (Self::Start | Self::Head(_)), Line::Heartbeat) => before,
            (before, _) => {
                *self = before;
                return Err(WireError::OutOfOrder);
            }
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use kgents_types::FailureKind;

    fn payload(text: &'static str) -> Payload {
        Payload::parse(Bytes::from_static(text.as_bytes())).unwrap()
    }

    fn failure() -> Failure {
        Failure::new(FailureKind::TimedOut, "late")
    }

    fn head(stream: bool) -> Line {
        Line::Head {
            head: ReplyHead::default(),
            stream,
        }
    }

    fn steps(chunks: &[&[u8]]) -> (Vec<Step>, Option<WireError>) {
        let mut reader = ExchangeReader::new(1000);
        let mut steps = Vec::new();
        let mut chunks = chunks.iter();
        loop {
            match reader.step() {
                Ok(Some(step)) => steps.push(step),
                Err(error) => return (steps, Some(error)),
                Ok(None) if reader.is_over() => return (steps, None),
                Ok(None) => match chunks.next() {
                    Some(chunk) => reader.feed(chunk),
                    None => reader.close(),
                },
            }
        }
    }

    fn check(lines: &[Line], expected: (&[Step], Option<WireError>)) {
        let bytes: Vec<u8> = lines
            .iter()
            .flat_map(|line| line.encode().to_vec())
            .collect();
        let (got, error) = steps(&[&bytes]);
        assert_eq!((got.as_slice(), error), expected, "{lines:?}");
        let single: Vec<&[u8]> = bytes.chunks(1).collect();
        assert_eq!(steps(&single), (got, error), "{lines:?}");
    }

    #[test]
    fn a_complete_unary_response_is_one_step() {
        let none = || ReplyHead::default();
        let answer = || Line::Answer(payload("1"));
        let complete = [Step::Answer(none(), Ok(payload("1")))];
        check(&[head(false), answer(), Line::End], (&complete, None));
        let beats = [
            Line::Heartbeat,
            head(false),
            Line::Heartbeat,
            answer(),
            Line::End,
        ];
        check(&beats, (&complete, None));
        let failed = [Step::Answer(none(), Err(failure()))];
        check(
            &[head(false), Line::Failure(failure()), Line::End],
            (&failed, None),
        );
        check(&[head(false), answer()], (&[], Some(WireError::CutOff)));
        check(&[], (&[], Some(WireError::CutOff)));
        check(&[Line::Heartbeat], (&[], Some(WireError::CutOff)));
        // After the end nothing is read.
        check(
            &[head(false), answer(), Line::End, answer()],
            (&complete, None),
        );
    }

    #[test]
    fn each_event_is_a_step() {
        let begin = || Step::Begin(ReplyHead::default());
        let event = || Line::Event(payload("1"));
        let sent = || Step::Event(Ok(payload("1")));
        check(
            &[head(true), event(), Line::Heartbeat, event(), Line::End],
            (&[begin(), sent(), Step::Heartbeat, sent(), Step::End], None),
        );
        let last = Step::Event(Err(failure()));
        check(
            &[head(true), Line::Failure(failure()), Line::End],
            (&[begin(), last.clone(), Step::End], None),
        );
        // A failure is the last event, so whatever follows it does not matter.
        check(
            &[head(true), Line::Failure(failure())],
            (&[begin(), last.clone(), Step::End], None),
        );
        check(
            &[head(true), Line::Failure(failure()), event()],
            (&[begin(), last, Step::End], None),
        );
        check(
            &[head(true), event()],
            (&[begin(), sent()], Some(WireError::CutOff)),
        );
        check(&[head(true)], (&[begin()], Some(WireError::CutOff)));
    }

    #[test]
    fn a_line_out_of_order_is_an_error() {
        let answer = || Line::Answer(payload("1"));
        let event = || Line::Event(payload("1"));
        let begin = Step::Begin(ReplyHead::default());
        let cases: [(&[Line], &[Step]); 8] = [
            (&[answer()], &[]),
            (&[Line::End], &[]),
            (&[head(false), head(false)], &[]),
            (&[head(false), event()], &[]),
            (&[head(false), Line::End], &[]),
            (&[head(false), answer(), answer()], &[]),
            (&[head(false), answer(), Line::Heartbeat], &[]),
            (&[head(true), answer()], &[begin]),
        ];
        for (lines, expected) in cases {
            check(lines, (expected, Some(WireError::OutOfOrder)));
        }
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic_or_a_step_after_the_end(
            lines in prop::collection::vec(
                prop::sample::select(vec![
                    "{\"head\":{\"event\":\"e\"}}\n", "{\"head\":{\"event\":\"e\"},\"stream\":true}\n",
                    "{\"answer\":1}\n", "{\"event\":1}\n", "{\"end\":true}\n", "{\"heartbeat\":true}\n",
                    "{\"failure\":{\"kind\":\"internal\",\"message\":\"m\"}}\n", "{}\n", "x\n",
                ]),
                0..8,
            ),
            size in 1_usize..40,
        ) {
            let text = lines.concat();
            let chunks: Vec<&[u8]> = text.as_bytes().chunks(size).collect();
            let (got, error) = steps(&chunks);
            prop_assert_eq!(&steps(&[text.as_bytes()]), &(got.clone(), error));
            let ends = got.iter().filter(|step| matches!(step, Step::End | Step::Answer(..))).count();
            prop_assert_eq!(ends, usize::from(error.is_none()));
        }
    }
}
