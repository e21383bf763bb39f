//! Sets a source's own sequences and AUTO_INCREMENT counters to the positions of its data cluster.
//!
//! No write fence stops `nextval`. So the source remembers where pyql has left each counter, and one
//! that another program has moved since never falls.

use std::collections::BTreeMap;

use pyql_catalog::schema::Schema;
use pyql_catalog::{EngineKind, SequenceValue, SequenceValues};
use pyql_engine::StorageError;
use pyql_engine::source::message::{Counter, SourceError};

use crate::layout::CounterChange;
use crate::state::{self, entry};
use crate::switch::{Switch, run_each};
use crate::{ownership, standing};

/// The content of [`entry::COUNTERS`].
type Positions = BTreeMap<String, SequenceValue>;

impl Switch<'_> {
    /// Remembers the positions of the counters, which the data cluster has just taken.
    pub(crate) async fn note_counters(&mut self, schema: &Schema) -> Result<(), SourceError> {
        if self.engine.kind() != EngineKind::Postgres {
            return Ok(());
        }
        let counters: Vec<_> = Counter::of(schema).map(|(_, counter)| counter).collect();
        let found = self.connection.counters(&counters).await?;
        let named = counters.into_iter().zip(found);
        let left: Positions = named
            .filter_map(|(counter, found)| Some((counter.sequence, found?)))
            .collect();
        Ok(state::put(self.connection, entry::COUNTERS, &left).await?)
    }

    /// Sets the counters that differ. They only advance if other programs may have used them, and in the
    /// engines that have raised them for the keys of rows.
    pub(crate) async fn set_counters(
        &mut self,
        wanted: &[(Counter, SequenceValue)],
    ) -> Result<(), SourceError> {
        let is_fenced = match state::expect_fenced(self.connection).await {
            Err(StorageError::Tampered(_)) => false,
            checked => checked.map(|()| true)?,
        };
        let schema = ownership::stored_schema(self.connection).await?;
        let own = ownership::own_counters(self.connection, &schema).await?;
        let is_exact = is_fenced && self.engine.kind() == EngineKind::Postgres;
        let counters: Vec<_> = wanted.iter().map(|(counter, _)| counter.clone()).collect();
        let found = self.connection.counters(&counters).await?;
        let sequences: BTreeMap<_, _> = schema
            .sequences
            .values()
            .map(|sequence| (sequence.qualified(), sequence))
            .collect();
        let stored = state::get::<Positions>(self.connection, entry::COUNTERS).await?;
        let earlier = stored.unwrap_or_default().1;

        let mut left = Positions::new();
        let mut statements = Vec::new();
        for ((counter, wanted), found) in wanted.iter().zip(found) {
            let name = &counter.sequence;
            let (Some(found), Some(sequence), true) =
                (found, sequences.get(name), own.contains(name))
            else {
                continue;
            };
            let may_fall = is_exact && (sequence.cycle || earlier.get(name) == Some(&found));
            if found != *wanted {
                if !may_fall && !Counter::is_ahead(sequence, *wanted, found) {
                    continue;
                }
                let change = CounterChange {
                    found,
                    wanted: *wanted,
                    ascends: sequence.increment > 0,
                };
                statements.push((self.connection.syntax().set_counter)(counter, change));
            }
            left.insert(name.clone(), *wanted);
        }
        run_each(self.connection, &statements, self.runtime).await?;
        if is_exact && left != earlier {
            state::put(self.connection, entry::COUNTERS, &left).await?;
        }
        Ok(())
    }

    /// Moves the counters past all numbers that were used. `logged` is empty without the log.
    pub(crate) async fn release_counters(
        &mut self,
        logged: &SequenceValues,
    ) -> Result<(), SourceError> {
        if logged.is_empty() {
            self.connection.raise_counters().await?;
        }
        let values = standing::sequences_at_release(self.connection, logged).await?;
        let schema = ownership::stored_schema(self.connection).await?;
        let wanted: Vec<_> = Counter::of(&schema)
            .filter_map(|(id, counter)| Some((counter, *values.get(&id)?)))
            .collect();
        self.set_counters(&wanted).await
    }
}
