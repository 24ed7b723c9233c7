//! Stores the active model as documents, for the next start or the next leader.
//!
//! A model is split into parts named `CHECKSUM.INDEX`, so that no write holds up a database for
//! long. The previous model is removed after the new one is complete.
//!
//! INVARIANT: a model is written only under the lock, and only if all feedback that it was trained on
//! exists. So after [`StoredModel::purge`], no stored model derives from feedback deleted before.

use super::feedback::Feedback;
use super::sources::{Digest, Sources, feedback_digests};
use kgents_classifier_training::{Classifier, Table, pack, unpack};
use kgents_storage_api::Documents;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::{fs, io};

const FOLDER: &str = "classifier";
/// The first bytes. Change them when [`Header`], the packed classifier or its meaning changes.
const FORMAT: &[u8] = b"kgents classifier 1\n";
/// On a database, the ledger's checkpoints and other rows wait for one such write at most.
const PART_BYTES: usize = 512 * 1024;

/// Describes a stored model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    /// Its feedback includes all since the last full training, of which updates keep traces.
    pub sources: Sources,
    /// The digest of its training set; `None` if some lines had no sentence vector.
    pub training_set: Option<Digest>,
    /// The version of its last full training.
    pub base: String,
}

/// What the documents hold.
enum Contents {
    /// They have not been read, or a write has failed.
    Unknown,
    Empty,
    Model(Header),
}

/// The stored model. All functions block.
pub struct StoredModel {
    folder: Documents,
    contents: Mutex<Contents>,
}

impl StoredModel {
    /// The model in a mesh's documents.
    pub fn of(documents: &Documents) -> Self {
        Self {
            folder: documents.folder(FOLDER),
            contents: Mutex::new(Contents::Unknown),
        }
    }

    /// Reads the model, if there is one, and removes what an interrupted write has left.
    pub(super) fn load(&self) -> io::Result<Option<(Header, Classifier)>> {
        let mut contents = self.contents.lock();
        let names = self.folder.list()?;
        for parts in names.chunk_by(|one, other| checksum_in(one) == checksum_in(other)) {
            let mut bytes = Vec::new();
            for name in parts {
                bytes.extend(self.folder.read_existing(name)?);
            }
            let checksum = hex::encode(Sha256::digest(&bytes));
            if !parts.iter().all(|name| checksum_in(name) == checksum) {
                continue;
            }
            let bytes = bytes.strip_prefix(FORMAT);
            let bytes = bytes.ok_or_else(|| io::Error::other("it has another format"))?;
            let (header, bytes) =
                postcard::take_from_bytes::<Header>(bytes).map_err(io::Error::other)?;
            let classifier = unpack(bytes, Table::shipped().map_err(io::Error::other)?)?;
            self.remove_all_but(Some(&checksum))?;
            *contents = Contents::Model(header.clone());
            return Ok(Some((header, classifier)));
        }
        if !names.is_empty() {
            return Err(io::Error::other("it is damaged or incomplete"));
        }
        self.clear_locked(&mut contents).map(|()| None)
    }

    /// Replaces the model, unless some of the new one's feedback has been deleted.
    pub(super) fn save(
        &self,
        header: Header,
        classifier: &Classifier,
        feedback: &Feedback,
    ) -> io::Result<()> {
        let mut contents = self.contents.lock();
        let is_stored = matches!(&*contents, Contents::Model(stored) if *stored == header);
        if is_stored || has_deleted_feedback(&header, feedback) {
            return Ok(());
        }
        let mut bytes = FORMAT.to_vec();
        postcard::to_extend(&header, &mut bytes).map_err(io::Error::other)?;
        bytes.extend(pack(classifier)?);
        let checksum = hex::encode(Sha256::digest(&bytes));
        *contents = Contents::Unknown;
        for (index, part) in bytes.chunks(PART_BYTES).enumerate() {
            self.folder.write(&format!("{checksum}.{index:04}"), part)?;
        }
        self.remove_all_but(Some(&checksum))?;
        *contents = Contents::Model(header);
        Ok(())
    }

    /// Removes the model durably if it may derive from feedback that no longer exists.
    pub(super) fn purge(&self, feedback: &Feedback) -> io::Result<()> {
        let mut contents = self.contents.lock();
        match &*contents {
            Contents::Model(header) if !has_deleted_feedback(header, feedback) => Ok(()),
            _ => self.clear_locked(&mut contents),
        }
    }

    /// Removes the model durably.
    ///
    /// # Errors
    /// If it cannot be removed.
    pub fn clear(&self) -> io::Result<()> {
        self.clear_locked(&mut self.contents.lock())
    }

    fn clear_locked(&self, contents: &mut Contents) -> io::Result<()> {
        if !matches!(contents, Contents::Empty) {
            *contents = Contents::Unknown;
            self.remove_all_but(None)?;
            *contents = Contents::Empty;
        }
        Ok(())
    }

    fn remove_all_but(&self, checksum: Option<&str>) -> io::Result<()> {
        let file = self.folder.file("any");
        let names: Vec<String> = match file.as_ref().and_then(|file| file.parent()) {
            // A list of documents omits the temporary file of an interrupted write.
            Some(folder) if folder.is_dir() => fs::read_dir(folder)?
                .map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
                .collect::<io::Result<_>>()?,
            _ => self.folder.list()?,
        };
        let mut others = names
            .iter()
            .filter(|name| Some(checksum_in(name)) != checksum);
        others.try_for_each(|name| self.folder.remove(name).map(drop))
    }
}

fn checksum_in(name: &str) -> &str {
    name.split_once('.').map_or(name, |(checksum, _)| checksum)
}

fn has_deleted_feedback(header: &Header, feedback: &Feedback) -> bool {
    !header
        .sources
        .feedback
        .is_subset(&feedback_digests(&feedback.all()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feedback::FeedbackContext;
    use kgents_classifier_training::{
        Judge, Line, Model, Route, RouterScores, Tables, TrainingSet, Vectors,
    };
    use kgents_records::store::Store;
    use kgents_types::{FeedbackDraft, Verdict};
    use std::path::Path;
    use std::sync::Arc;

    struct Undecided;

    impl Judge for Undecided {
        fn judge(
            &self,
            _: &Tables,
            questions: &[Vectors],
        ) -> Result<Vec<Option<RouterScores>>, kgents_classifier_training::JudgeError> {
            Ok(vec![None; questions.len()])
        }
    }

    /// A classifier of three parts.
    fn classifier() -> Arc<Classifier> {
        let training_set = TrainingSet {
            routes: vec![Route {
                agent: "a".into(),
                cluster: "here".into(),
                skill: "s".into(),
                skill_name: "S".repeat(2 * PART_BYTES),
                is_taught: true,
            }],
            lines: vec![Line {
                route: 0,
                text: "hello".into(),
                weight: 1.0,
            }],
        };
        let model = Model::train(
            training_set,
            Table::shipped().unwrap(),
            None,
            &Undecided,
            &(),
        );
        Arc::clone(model.unwrap().classifier())
    }

    /// A store with the one entry `f1`.
    fn feedback(dir: &Path) -> Feedback {
        let store = Store::open(&dir.join("state.redb")).unwrap();
        let feedback = Feedback::open(Arc::new(store)).unwrap();
        let context = FeedbackContext {
            id: "f1",
            who: "ada",
            now_ms: 1,
        };
        let draft = FeedbackDraft {
            decision: "none".into(),
            verdict: Verdict::Right,
            should_be: None,
            skill: None,
            text: Some("hello".into()),
            agent: Some("a".into()),
        };
        feedback.give(&context, draft, |_, _| true).unwrap();
        feedback
    }

    fn header(base: &str, feedback: &Feedback) -> Header {
        let mut sources = Sources::default();
        sources.feedback = feedback_digests(&feedback.all());
        Header {
            sources,
            training_set: None,
            base: base.into(),
        }
    }

    fn files(dir: &Path) -> Vec<std::path::PathBuf> {
        let entries = fs::read_dir(dir.join(FOLDER)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    #[test]
    fn an_interrupted_write_leaves_the_previous_model_and_its_remains_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let open = || StoredModel::of(&dir.path().into());
        let classifier = classifier();
        let feedback = feedback(dir.path());
        assert!(open().load().unwrap().is_none());
        for base in ["first", "second"] {
            open()
                .save(header(base, &feedback), &classifier, &feedback)
                .unwrap();
            assert_eq!(files(dir.path()).len(), 3);
        }
        for name in [".tmpAbCdEf", "00.0000"] {
            fs::write(dir.path().join(FOLDER).join(name), "a part").unwrap();
        }
        let (loaded_header, loaded) = open().load().unwrap().unwrap();
        assert_eq!(loaded_header, header("second", &feedback));
        assert!(loaded.tables == classifier.tables);
        assert_eq!(files(dir.path()).len(), 3);

        fs::remove_file(&files(dir.path())[0]).unwrap();
        assert_eq!(
            open().load().unwrap_err().to_string(),
            "it is damaged or incomplete"
        );
    }

    #[test]
    fn a_model_of_another_format_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let stored = StoredModel::of(&dir.path().into());
        let bytes = b"kgents classifier 2\n";
        let name = format!("{}.0000", hex::encode(Sha256::digest(bytes)));
        stored.folder.write(&name, bytes).unwrap();
        assert_eq!(
            stored.load().unwrap_err().to_string(),
            "it has another format"
        );
    }

    #[test]
    fn a_training_that_ends_after_its_feedback_was_deleted_stores_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let stored = StoredModel::of(&dir.path().into());
        let classifier = classifier();
        let feedback = feedback(dir.path());
        let first = header("first", &feedback);
        let late = header("late", &feedback);
        stored.save(first, &classifier, &feedback).unwrap();
        stored.purge(&feedback).unwrap();
        assert_eq!(files(dir.path()).len(), 3);
        feedback.undo("f1").unwrap();
        stored.purge(&feedback).unwrap();
        assert!(files(dir.path()).is_empty());
        stored.save(late, &classifier, &feedback).unwrap();
        assert!(files(dir.path()).is_empty());
    }
}
