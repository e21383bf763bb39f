//! CREATE, ALTER and DROP POLICY, and the actions of ALTER TABLE that concern privileges.

use pyql_base::error::{Error, Result};
use pyql_catalog::privilege::Privileges;

use super::{Parser, parse_query};
use crate::syntax::{
    Distinct, Expr, FromItem, Location, Node, Path, PolicyAction, PolicyClauses,
    PrivilegeStatement, Query, QueryBody, SecurityAction, Select, SelectItem, Statement,
};

impl Parser<'_> {
    /// Parses CREATE, ALTER or DROP POLICY after its first word.
    pub(super) fn policy(&mut self, verb: &str) -> Result<Statement> {
        self.advance();
        let if_exists = verb == "drop" && self.if_exists();
        let name = self.name()?;
        self.expect_keyword("on")?;
        let table = self.path()?;
        let action = match verb {
            "create" => self.new_policy(&table)?,
            "comment" => PolicyAction::Comment(self.comment_text()?),
            "drop" => {
                self.cascade();
                PolicyAction::Drop { if_exists }
            }
            _ if self.take_keywords(&["rename", "to"]) => PolicyAction::Rename(self.name()?),
            _ => PolicyAction::Alter(self.policy_clauses(&table)?),
        };
        let statement = PrivilegeStatement::Policy(name, table, action);
        Ok(Statement::Privileges(Box::new(statement)))
    }

    fn new_policy(&mut self, table: &Path) -> Result<PolicyAction> {
        let mut is_permissive = true;
        let mut command = None;
        if self.take_keyword("as") {
            let kind = self.name()?;
            is_permissive = kind.text == "permissive";
            if !is_permissive && kind.text != "restrictive" {
                let message = format!("unrecognized row security option \"{}\"", kind.text);
                return Err(self.failure(kind.location, message));
            }
        }
        if self.take_keyword("for") {
            match self.take_one_of(&["all", "select", "insert", "update", "delete"]) {
                Some(word) => command = Privileges::named(word),
                None => return self.unexpected(),
            }
        }
        Ok(PolicyAction::Create {
            is_permissive,
            command,
            clauses: self.policy_clauses(table)?,
        })
    }

    fn policy_clauses(&mut self, table: &Path) -> Result<PolicyClauses> {
        let roles = self.take_keyword("to").then(|| self.role_names());
        Ok(PolicyClauses {
            roles: roles.transpose()?,
            using: self.policy_condition(&["using"], table)?,
            check: self.policy_condition(&["with", "check"], table)?,
        })
    }

    fn policy_condition(&mut self, words: &[&str], table: &Path) -> Result<Option<Box<Query>>> {
        if !self.take_keywords(words) {
            return Ok(None);
        }
        self.expect_mark("(")?;
        let filter = Some(self.expression()?);
        self.expect_mark(")")?;
        let expr = Expr {
            location: Location(0),
            node: Node::Integer("1".to_owned()),
        };
        let select = Select {
            distinct: Distinct::No,
            targets: vec![SelectItem { expr, alias: None }],
            from: vec![FromItem::Table {
                path: table.clone(),
                only: false,
                alias: None,
                sample: None,
            }],
            filter,
            group_by: Default::default(),
            having: None,
            windows: Vec::new(),
        };
        Ok(Some(Box::new(Query {
            location: Location(0),
            with: None,
            body: QueryBody::Select(Box::new(select)),
            order_by: Vec::new(),
            limit: None,
            with_ties: false,
            offset: None,
            locks: Vec::new(),
        })))
    }

    pub(super) fn security_action(&mut self) -> Result<Option<SecurityAction>> {
        if self.take_keywords(&["owner", "to"]) {
            return Ok(Some(SecurityAction::Owner(self.label()?.text)));
        }
        let switches: [(&[&str], _); 4] = [
            (&["enable", "row"], SecurityAction::RowSecurity(true)),
            (&["disable", "row"], SecurityAction::RowSecurity(false)),
            (&["force", "row"], SecurityAction::Forced(true)),
            (&["no", "force", "row"], SecurityAction::Forced(false)),
        ];
        let Some((_, action)) = switches
            .into_iter()
            .find(|switch| self.take_keywords(switch.0))
        else {
            return Ok(None);
        };
        self.expect_keywords(&["level", "security"])?;
        Ok(Some(action))
    }
}

/// Parses the stored text of a policy's condition. Returns its table and its expression.
pub fn parse_condition(text: &str) -> Result<(FromItem, Expr)> {
    let parts = match parse_query(text)?.body {
        QueryBody::Select(mut select) => select.from.pop().zip(select.filter),
        _ => None,
    };
    parts.ok_or_else(|| Error::internal("a policy without a condition"))
}
