//! Checks a backup as a restore does, without a node.

use std::path::Path;
use std::sync::Arc;

use pyql_base::error::Result;
use pyql_base::runtime::Runtime;
use pyql_catalog::schema::Schema;

use super::format::BackupPart;
use super::reader::BackupReader;
use super::row_source::RowSource;
use super::stage::Stage;
use super::violations;

/// Collects the rows of a backup in a temporary file, which proves that they can be stored.
pub struct Verification(Stage);

impl Verification {
    /// Begins with the first part. The file is made in `scratch`.
    pub fn new(
        first: &BackupPart<'_>,
        system: Arc<Schema>,
        scratch: &Path,
        runtime: &Runtime,
    ) -> Result<Verification> {
        let reader = BackupReader::new(first, system)?;
        Stage::new(reader, scratch, runtime, &Arc::default()).map(Verification)
    }

    /// Tells which parts were added.
    pub fn reader(&self) -> &BackupReader {
        &self.0.reader
    }

    /// Adds the next part.
    pub fn add(&mut self, part: &BackupPart<'_>) -> Result<()> {
        self.0.add(part)
    }

    /// Checks the keys after the last part. Returns the notes that a restore would have on the
    /// constraints that rows violate.
    pub fn finish(mut self) -> Result<Vec<String>> {
        self.0.complete()?;
        let mut rows = RowSource::of_file(self.0.open()?, None);
        let schema = &self.0.definitions()?.schema;
        let found = violations::find(&mut rows, schema)?;
        Ok(violations::relax(&mut Schema::clone(schema), &found))
    }
}
