//! ALTER TYPE: names, the labels of enums and the attributes of composite types.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState, StatementNotice};
use pyql_base::limits::{MAX_IDENTIFIER_BYTES, spend};
use pyql_catalog::schema::Namespace;
use pyql_catalog::user_type::UserType;
use pyql_parser::syntax::TypeAction;
use pyql_types::label;
use pyql_types::ty::{Label, Shape};

use crate::planner::DdlPlanner;

impl DdlPlanner<'_> {
    pub(crate) fn alter_type(&mut self, old: &UserType, action: &TypeAction) -> Result<()> {
        if old.ty().is_opaque() {
            return old.ty().refuse_opaque("ALTER TYPE");
        }
        let mut new = old.clone();
        self.enter(old.namespace);
        match action {
            TypeAction::Rename(name) => {
                self.not_reserved(name)?;
                self.name_type(&mut new, &name.text)?;
            }
            TypeAction::SetSchema(name) => {
                return self.move_type(old, self.own_namespace(&name.text)?);
            }
            TypeAction::AddValue { .. } | TypeAction::RenameValue(..) => {
                Arc::make_mut(&mut new.defined).shape =
                    Shape::Enum(self.altered_labels(old, action)?);
            }
            TypeAction::AddAttribute(..)
            | TypeAction::DropAttribute { .. }
            | TypeAction::RenameAttribute(..)
            | TypeAction::SetAttributeType(..) => {
                Arc::make_mut(&mut new.defined).shape = self.altered_attributes(old, action)?;
            }
            _ => return self.alter_domain(new, action),
        }
        let changes_values = matches!(
            action,
            TypeAction::RenameValue(..)
                | TypeAction::AddAttribute(..)
                | TypeAction::DropAttribute { .. }
        );
        if new == *old {
            Ok(())
        } else {
            self.redefine_type(&new, changes_values)
        }
    }

    pub(crate) fn move_type(&mut self, old: &UserType, namespace: Namespace) -> Result<()> {
        if old.namespace == namespace {
            return Ok(());
        }
        if [old.namespace, namespace].contains(&Namespace::Temporary) {
            let message = "cannot move objects into or out of temporary schemas";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut new = UserType {
            namespace,
            ..old.clone()
        };
        self.name_type(&mut new, &old.defined.name)?;
        self.redefine_type(&new, false)
    }

    fn altered_labels(&mut self, old: &UserType, action: &TypeAction) -> Result<Vec<Label>> {
        if !old.ty().is_enum() {
            let message = format!("{} is not an enum", self.type_display_name(&old.ty()));
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let mut labels = old.defined.labels().to_vec();
        let existing = |text: &str| {
            old.defined.position(text).ok_or_else(|| {
                Error::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    format!("\"{text}\" is not an existing enum label"),
                )
            })
        };
        match action {
            TypeAction::AddValue {
                label,
                if_not_exists: true,
                ..
            } if existing(label).is_ok() => {
                self.notices.push(StatementNotice::skipped(format!(
                    "enum label \"{label}\" already exists"
                )));
            }
            TypeAction::AddValue {
                label, neighbour, ..
            } => {
                let position = match neighbour {
                    Some((text, is_after)) => existing(text)? + usize::from(*is_after),
                    None => labels.len(),
                };
                self.insert_label(&mut labels, position, label)?;
            }
            TypeAction::RenameValue(from, to) => {
                let position = existing(from)?;
                check_label(&labels, to)?;
                labels[position].value =
                    format!("{} {to}", label::rank(&labels[position].value)).into();
            }
            _ => {}
        }
        Ok(labels)
    }

    pub(crate) fn insert_label(
        &mut self,
        labels: &mut Vec<Label>,
        position: usize,
        text: &str,
    ) -> Result<()> {
        check_label(labels, text)?;
        if labels.len() >= label::LABELS_MAX {
            let message = format!("enums can have at most {} labels", label::LABELS_MAX);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let before = labels[..position].last();
        let after = labels.get(position);
        let value = label::between(
            before.map(|label| &*label.value),
            after.map(|label| &*label.value),
            text,
        )
        .into();
        let order = |label: &Label| f32::from_bits(label.sort_order);
        let sort_order = match (before.map(order), after.map(order)) {
            (before, None) => before.unwrap_or(0.0) + 1.0,
            (None, Some(first)) => first - 1.0,
            (Some(before), Some(after)) => before.midpoint(after),
        }
        .to_bits();
        let is_taken = before
            .into_iter()
            .chain(after)
            .any(|neighbor| neighbor.sort_order == sort_order);
        labels.insert(
            position,
            Label {
                oid: self.object().0,
                sort_order,
                value,
            },
        );
        if is_taken {
            for (label, number) in labels.iter_mut().zip(1_u16..) {
                label.sort_order = f32::from(number).to_bits();
            }
        }
        Ok(())
    }

    fn altered_attributes(&mut self, old: &UserType, action: &TypeAction) -> Result<Shape> {
        let of = &old.defined.name;
        if old.relation().is_none() {
            return Err(Error::new(
                SqlState::UNDEFINED_TABLE,
                format!("relation \"{of}\" does not exist"),
            ));
        }
        let error = |state, name: &str, what| {
            Error::new(
                state,
                format!("column \"{name}\" of relation \"{of}\" {what}"),
            )
        };
        let existing = |name: &str| {
            old.defined
                .attributes()
                .position(|attribute| attribute.1 == name)
                .ok_or_else(|| error(SqlState::UNDEFINED_COLUMN, name, "does not exist"))
        };
        let free = |name: &str| match existing(name) {
            Ok(_) => Err(error(SqlState::DUPLICATE_COLUMN, name, "already exists")),
            Err(_) => Ok(()),
        };
        if let TypeAction::DropAttribute { name, .. } | TypeAction::SetAttributeType(name, _) =
            action
        {
            let is_dropped = matches!(action, TypeAction::DropAttribute { .. });
            self.expect_no_view_of_attribute(&old.defined, name, is_dropped)?;
        }
        let mut declared: Vec<_> = old
            .defined
            .attributes()
            .map(|(number, name, ty)| (number, name.to_owned(), ty.clone()))
            .collect();
        match action {
            TypeAction::AddAttribute(name, ty) => {
                free(&name.text)?;
                self.push_attribute(&mut declared, name, ty)?;
            }
            TypeAction::DropAttribute { name, if_exists } => match existing(name) {
                Err(error) if *if_exists => {
                    self.notices.push(StatementNotice::skipped(error.message()))
                }
                position => drop(declared.remove(position?)),
            },
            TypeAction::RenameAttribute(from, to) => {
                free(to)?;
                declared[existing(from)?].1.clone_from(to);
            }
            TypeAction::SetAttributeType(name, ty) => {
                if let Some((table, column)) = self.columns_with(old.id()).last() {
                    let column = format!("{}.{}", table.name, column.name);
                    let message =
                        format!("cannot alter type \"{of}\" because column \"{column}\" uses it");
                    return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
                }
                declared[existing(name)?].2 = self.declared_type(ty)?;
            }
            _ => {}
        }
        if declared
            .iter()
            .any(|attribute| attribute.2.contains(old.defined.oid))
        {
            let message = format!("composite type {of} cannot be made a member of itself");
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        self.expect_no_expressions(old.defined.oid)?;
        Ok(Shape::composite(declared))
    }
}

fn check_label(labels: &[Label], text: &str) -> Result<()> {
    spend(labels.len())?;
    if text.len() > MAX_IDENTIFIER_BYTES {
        let error = Error::new(
            SqlState::INVALID_NAME,
            format!("invalid enum label \"{text}\""),
        );
        return Err(error.detail(format!(
            "Labels must be {MAX_IDENTIFIER_BYTES} bytes or less."
        )));
    }
    if labels.iter().any(|label| label::text(&label.value) == text) {
        Err(Error::new(
            SqlState::DUPLICATE_OBJECT,
            format!("enum label \"{text}\" already exists"),
        ))
    } else {
        Ok(())
    }
}
