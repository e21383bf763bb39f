//! What the tests of this crate share.

mod binding;
mod pushdown;

use std::sync::Arc;

use parking_lot::Mutex;
use pyql_binder::constant_context;
use pyql_catalog::actor::Actor;
use pyql_catalog::schema::Schema;
use pyql_expression::context::{Context, RandomState};

/// Returns the context of a session in UTC with an empty schema.
pub(crate) fn context() -> Context {
    Context {
        actor: Arc::new(Actor::nobody(&Actor::system().roles, "ada").unlimited()),
        database: "company".into(),
        system: Arc::new(Schema::empty()),
        random: Mutex::new(RandomState(1)),
        ..constant_context(&Arc::new(Schema::empty()))
    }
}
