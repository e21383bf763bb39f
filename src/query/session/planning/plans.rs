//! A cache of a session's plans by their SQL text. Its size is limited by the
//! number of plans and the length of their texts.

use std::collections::HashMap;
use std::sync::Arc;

use pyql_catalog::actor::Actor;
use pyql_catalog::privilege::Role;
use pyql_parser::parse::Parameterized;
use pyql_plan::Plan;
use pyql_types::Type;
use pyql_types::id::SchemaVersion;
use pyql_types::settings::Settings;

/// The maximum number of plans.
const PLANS_MAX: usize = 256;

/// The maximum total length of the texts. A plan takes about ten times as much
/// memory as its text.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The maximum length of a cached text. Longer texts usually have many
/// constants and are not repeated.
const ONE_TEXT_BYTES_MAX: usize = TEXT_BYTES_MAX / 16;

/// The cached plans of a session.
#[derive(Default)]
pub(crate) struct SessionPlanCache {
    /// The plans by the keys of [`write_key`]. `None` means that the text, in
    /// which literals were replaced by parameters, cannot be planned without
    /// the literals.
    by_key: HashMap<Vec<u8>, Option<Arc<Plan>>>,
    text_bytes: usize,
    /// A reused buffer for keys.
    key: Vec<u8>,
    /// The role for which plans are looked up and kept.
    role: Option<Role>,
    /// The settings and privileges under which the plans were made.
    made_under: Option<(Arc<Settings>, Arc<Actor>)>,
    /// A reused buffer for replacing literals in a statement by parameters.
    pub(super) parameterized: Parameterized,
}

/// The result of looking up a text.
pub(super) enum PlanLookup {
    Plan(Arc<Plan>),
    NeedsLiterals,
    Nothing,
}

/// Writes a cache key: the role, the parameter types that the client specified, and the text.
fn write_key(
    key: &mut Vec<u8>,
    role: Option<Role>,
    text: &str,
    types: impl Iterator<Item = Option<u32>>,
) {
    key.clear();
    match role {
        Some(Role::User(id)) => {
            key.push(b'@');
            key.extend_from_slice(id.0.as_bytes());
        }
        Some(_) => key.push(b'!'),
        None => {}
    }
    for oid in types {
        key.push(b',');
        key.extend_from_slice(&oid.unwrap_or(0).to_le_bytes());
    }
    key.push(b';');
    key.extend_from_slice(text.as_bytes());
}

fn oid(ty: &Option<Type>) -> Option<u32> {
    ty.as_ref().map(Type::oid)
}

impl SessionPlanCache {
    /// Returns the plan for this text and this version of the schema.
    pub(super) fn get(
        &mut self,
        text: &str,
        types: &[Option<Type>],
        version: SchemaVersion,
    ) -> PlanLookup {
        if text.len() > ONE_TEXT_BYTES_MAX {
            return PlanLookup::Nothing;
        }
        write_key(&mut self.key, self.role, text, types.iter().map(oid));
        match self.by_key.get(&self.key) {
            Some(Some(plan)) if plan.schema_version == version => PlanLookup::Plan(plan.clone()),
            Some(None) => PlanLookup::NeedsLiterals,
            _ => PlanLookup::Nothing,
        }
    }

    /// Stores a plan. `None` means that the text cannot be planned without its
    /// literals.
    pub(super) fn keep(&mut self, text: &str, types: &[Option<Type>], plan: Option<Arc<Plan>>) {
        let bytes = text.len();
        if bytes > ONE_TEXT_BYTES_MAX {
            return;
        }
        if self.by_key.len() >= PLANS_MAX || self.text_bytes + bytes > TEXT_BYTES_MAX {
            self.clear();
        }
        self.text_bytes += bytes;
        write_key(&mut self.key, self.role, text, types.iter().map(oid));
        self.by_key.insert(self.key.clone(), plan);
    }

    /// Chooses the plans for the session's current settings and role, and forgets those that are
    /// no longer valid. If neither has changed, this compares two pointers.
    pub(super) fn under(
        &mut self,
        settings: &Arc<Settings>,
        actor: &Arc<Actor>,
    ) -> &mut SessionPlanCache {
        if let Some((old_settings, old_actor)) = &self.made_under {
            // Plans may have constants that were parsed under the old settings.
            let has_same_settings = Arc::ptr_eq(old_settings, settings);
            if has_same_settings && Arc::ptr_eq(old_actor, actor) {
                return self;
            }
            if !has_same_settings
                || old_actor.roles != actor.roles
                || old_actor.filters_rows != actor.filters_rows
            {
                self.clear();
            }
        }
        self.role = actor.role();
        self.made_under = Some((settings.clone(), actor.clone()));
        self
    }

    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.text_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cached(lengths: impl Iterator<Item = usize>) -> (usize, usize) {
        let mut plans = SessionPlanCache::default();
        for (number, length) in lengths.enumerate() {
            let number = number.to_string();
            let text = "x".repeat(length - number.len()) + &number;
            plans.keep(&text, &[], Some(Arc::new(Plan::empty())));
            assert!(plans.by_key.len() <= PLANS_MAX);
            assert!(plans.text_bytes <= TEXT_BYTES_MAX);
        }
        let held = plans.by_key.keys().map(|key| key.len() - 1).sum::<usize>();
        assert!(held <= plans.text_bytes);
        (plans.by_key.len(), held)
    }

    #[test]
    fn the_cache_is_bounded() {
        assert_eq!(cached([10, 20].into_iter()), (2, 30));
        assert_eq!(cached([ONE_TEXT_BYTES_MAX + 1].into_iter()), (0, 0));
        assert_eq!(cached(vec![8; PLANS_MAX + 1].into_iter()), (1, 8));
        let sixteen = cached(vec![ONE_TEXT_BYTES_MAX; 16].into_iter());
        assert_eq!(sixteen, (16, TEXT_BYTES_MAX));
        let seventeen = cached(vec![ONE_TEXT_BYTES_MAX; 17].into_iter());
        assert_eq!(seventeen, (1, ONE_TEXT_BYTES_MAX));
    }

    #[test]
    fn another_schema_or_other_types_are_another_plan() {
        let mut plans = SessionPlanCache::default();
        plans.keep("q", &[None], Some(Arc::new(Plan::empty())));
        plans.keep("r", &[], None);
        let version = SchemaVersion::default();
        let later = SchemaVersion(version.0 + 1);
        let mut is_known = |text, types: &[Option<Type>], version| {
            matches!(plans.get(text, types, version), PlanLookup::Plan(_))
        };
        assert!(is_known("q", &[None], version));
        assert!(!is_known("q", &[], version));
        assert!(!is_known("q", &[Some(Type::Int4)], version));
        assert!(!is_known("q", &[None], later));
        assert!(!is_known("r", &[], version));
        assert!(matches!(
            plans.get("r", &[], later),
            PlanLookup::NeedsLiterals
        ));
    }
}
