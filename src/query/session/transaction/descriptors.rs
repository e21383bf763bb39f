//! The large objects that a transaction has open.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};

/// The maximum number of large objects that a transaction has open.
const OPEN_MAX: usize = 10_000;

/// The position in this list is the number of a descriptor. Copies are cheap.
#[derive(Clone, Default)]
pub(crate) struct Descriptors(Option<Arc<Vec<Option<Descriptor>>>>);

#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    pub(crate) oid: i64,
    /// In bytes.
    pub(crate) position: i64,
    pub(crate) is_writable: bool,
}

impl Descriptors {
    /// Returns the lowest free number.
    pub(crate) fn open(&mut self, descriptor: Descriptor) -> Result<i64> {
        let all = self.all();
        let number = all.iter().position(Option::is_none).unwrap_or(all.len());
        if number >= OPEN_MAX {
            let message = format!("a transaction can have at most {OPEN_MAX} large objects open");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        all.resize(all.len().max(number + 1), None);
        all[number] = Some(descriptor);
        Ok(number as i64)
    }

    /// Fails with 42704 unless the descriptor is open.
    pub(crate) fn get(&mut self, number: i64) -> Result<&mut Descriptor> {
        let found = usize::try_from(number)
            .ok()
            .and_then(|at| self.all().get_mut(at)?.as_mut());
        found.ok_or_else(|| {
            let message = format!("invalid large-object descriptor: {number}");
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    /// Closes the descriptors that `is_meant` chooses by their number and their object.
    pub(crate) fn close(&mut self, is_meant: impl Fn(i64, i64) -> bool) {
        for (number, place) in (0..).zip(self.all()) {
            place.take_if(|descriptor| is_meant(number, descriptor.oid));
        }
    }

    fn all(&mut self) -> &mut Vec<Option<Descriptor>> {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}
