//! DROP FUNCTION IF EXISTS and DROP TRIGGER IF EXISTS. Users can create neither, so these
//! only send a notice.
//!
//! Not handled: names of built-in functions, which are refused. The notice does not tell
//! whether the types of the arguments exist.

use super::define::Definer;
use super::dotted;
use crate::error::{Error, Result};
use crate::plan::function::resolve;
use crate::plan::syntax::{DropMissing, Path, TypeName};

impl Definer<'_> {
    pub(super) fn drop_missing(&mut self, drop: &DropMissing) -> Result<&'static str> {
        match drop {
            DropMissing::Functions(functions) => {
                for (path, types) in functions {
                    if path.last().is_some_and(|it| resolve::is_built_in(&it.text)) {
                        return Err(Error::unsupported("dropping a built-in function"));
                    }
                    let types: Vec<String> = types.iter().map(type_text).collect();
                    let function = format!("function {}({})", dotted(path), types.join(","));
                    self.skip_missing(path, function);
                }
                Ok("DROP FUNCTION")
            }
            DropMissing::Trigger { name, table } => {
                let relation = format!("relation \"{}\"", dotted(table));
                let object = match self.locate(table) {
                    Some(_) => format!("trigger \"{}\" for {relation}", name.text),
                    None => relation,
                };
                self.skip_missing(table, object);
                Ok("DROP TRIGGER")
            }
        }
    }

    /// Adds the notice that an object, or else the schema in its path, does not exist.
    fn skip_missing(&mut self, path: &Path, object: String) {
        let missing = match path.as_slice() {
            [.., schema, _] if self.schema.namespace_named(&schema.text).is_none() => {
                format!("schema \"{}\"", schema.text)
            }
            _ => object,
        };
        self.notices
            .push(format!("{missing} does not exist, skipping"));
    }
}

fn type_text(ty: &TypeName) -> String {
    ty.path.join(".") + if ty.dimensions > 0 { "[]" } else { "" }
}
