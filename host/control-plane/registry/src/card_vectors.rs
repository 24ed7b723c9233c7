//! Embeds the stored cards on a standby, so that it routes by meaning as soon as it leads.

use std::collections::HashMap;

use kgents_codecs::Card;
use kgents_directory::all_texts;
use kgents_encoder::Quantized;
use kgents_records::store::{self, Store};

use crate::embed::{BACKGROUND_TIMEOUT, LOCAL_BATCH, digest};
use crate::encode::{Encode, EncodeError};

/// The embeddings of the stored cards' texts. They stay in memory, and go with their card.
#[derive(Default)]
pub struct CardVectors {
    /// The registry's revision that `vectors` belongs to.
    revision: Option<u64>,
    /// `None` for a text that is not embedded yet.
    vectors: HashMap<String, Option<Quantized>>,
    /// The texts of the built-in agents.
    built_in: Vec<String>,
    /// The name of the encoder that made them.
    encoder: Option<String>,
}

impl CardVectors {
    /// Also embeds these cards, which are not stored.
    pub fn with_built_in(cards: &[(String, Card)]) -> Self {
        Self {
            built_in: cards.iter().flat_map(|(_, card)| all_texts(card)).collect(),
            ..Self::default()
        }
    }

    /// Follows the stored cards. Blocks.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn sync(&mut self, store: &Store) -> Result<(), store::Error> {
        if self.revision == Some(store.cards_revision()?) {
            return Ok(());
        }
        let (revision, rows) = store.cards()?;
        let mut known = std::mem::take(&mut self.vectors);
        // The registry logs a card that does not parse.
        let cards = rows.iter().filter_map(|(_, bytes)| crate::read(bytes).ok());
        let stored = cards.flat_map(|(card, ..)| all_texts(&card).collect::<Vec<_>>());
        for text in stored.chain(self.built_in.iter().cloned()) {
            let vector = known.remove(&text).flatten();
            self.vectors.entry(text).or_insert(vector);
        }
        self.revision = Some(revision);
        Ok(())
    }

    /// The texts without a vector, in batches for [`Self::embed`].
    pub fn missing(&self, encoder: &dyn Encode) -> Vec<Vec<String>> {
        let size = encoder.remote().map_or(LOCAL_BATCH, |remote| remote.batch);
        let is_stale = self.encoder.as_deref() != encoder.name();
        let missing = self
            .vectors
            .iter()
            .filter(|(_, vector)| is_stale || vector.is_none());
        let texts: Vec<String> = missing.map(|(text, _)| text.clone()).collect();
        texts.chunks(size.max(1)).map(<[String]>::to_vec).collect()
    }

    /// Embeds texts for [`Self::add`]. Blocks.
    ///
    /// # Errors
    /// If a remote encoder fails.
    pub fn embed(encoder: &dyn Encode, texts: &[String]) -> Result<Vec<Quantized>, EncodeError> {
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let embeddings = encoder.encode_within(&texts, BACKGROUND_TIMEOUT)?;
        Ok(embeddings
            .iter()
            .map(|embedding| embedding.quantised())
            .collect())
    }

    /// Keeps the vectors of those texts that a card still has, and drops those of another encoder.
    pub fn add(&mut self, encoder: &dyn Encode, texts: &[String], vectors: Vec<Quantized>) {
        if self.encoder.as_deref() != encoder.name() {
            self.encoder = encoder.name().map(str::to_owned);
            self.vectors.values_mut().for_each(|vector| *vector = None);
        }
        for (text, vector) in texts.iter().zip(vectors) {
            if let Some(slot) = self.vectors.get_mut(text) {
                *slot = Some(vector);
            }
        }
    }

    /// Moves the vectors of the current cards to the store's cache. Blocks.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn move_to(&mut self, store: &Store) -> Result<(), store::Error> {
        let Some(encoder) = self.encoder.take() else {
            return Ok(());
        };
        self.sync(store)?;
        store.note_if_no_vectors()?;
        let row = |(text, vector): (String, Option<Quantized>)| {
            Some((digest(&encoder, &text), vector?.to_bytes().to_vec()))
        };
        let rows: Vec<_> = std::mem::take(self)
            .vectors
            .into_iter()
            .filter_map(row)
            .collect();
        store.put_vectors(&rows);
        Ok(())
    }
}
