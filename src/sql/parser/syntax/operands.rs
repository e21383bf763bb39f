//! Finds the direct parts of an expression.

use super::{Expr, GroupItem, Node, Over, Quantified, Query, WindowBound, WindowSpec};

impl Expr {
    /// The expressions directly inside this one, without those of its subquery.
    pub fn operands_mut(&mut self) -> Vec<&mut Expr> {
        match &mut self.node {
            Node::Null | Node::Bool(_) | Node::Integer(_) | Node::Decimal(_) => Vec::new(),
            Node::String(_) | Node::Parameter(_) | Node::Column(_) | Node::Star(_) => Vec::new(),
            Node::Exists(_) | Node::Scalar(_) | Node::ArrayQuery(_) => Vec::new(),
            Node::Special { .. } | Node::Default => Vec::new(),
            Node::Operator { left, right, .. } => present([left.as_mut(), Some(right)]),
            Node::And(all) | Node::Or(all) | Node::Grouping(all) => all.iter_mut().collect(),
            Node::Coalesce(all) | Node::Array(all) | Node::Row(all) => all.iter_mut().collect(),
            Node::Extreme { arguments, .. } => arguments.iter_mut().collect(),
            Node::Not(operand)
            | Node::IsNull { operand, .. }
            | Node::IsTruth { operand, .. }
            | Node::InQuery { operand, .. }
            | Node::Cast { operand, .. }
            | Node::Field { operand, .. }
            | Node::Collate { operand, .. } => vec![operand],
            Node::IsDistinct { left, right, .. } | Node::NullIf(left, right) => vec![left, right],
            Node::Subscript { operand, index } => vec![operand, index],
            Node::Between {
                operand, low, high, ..
            } => vec![operand, low, high],
            Node::InList { operand, list, .. } => list.iter_mut().chain([&mut **operand]).collect(),
            Node::Like {
                operand,
                pattern,
                escape,
                ..
            } => present([Some(operand), Some(pattern), escape.as_mut()]),
            Node::Slices { operand, steps } => {
                let bounds = steps.iter_mut().flat_map(|step| match step {
                    super::Step::Index(index) => present([Some(index)]),
                    super::Step::Slice(lower, upper) => present([lower.as_mut(), upper.as_mut()]),
                    super::Step::Field(_) => Vec::new(),
                });
                [&mut **operand].into_iter().chain(bounds).collect()
            }
            Node::Slice {
                operand,
                lower,
                upper,
            } => present([Some(operand), lower.as_mut(), upper.as_mut()]),
            Node::Quantified { left, right, .. } => match right {
                Quantified::Array(right) => vec![left, right],
                Quantified::Query(_) => vec![left],
            },
            Node::Case {
                operand,
                branches,
                otherwise,
            } => {
                let mut all = present([operand.as_mut(), otherwise.as_mut()]);
                all.extend(branches.iter_mut().flat_map(|(when, then)| [when, then]));
                all
            }
            Node::Call(call) => {
                let sorted = call.order_by.iter_mut().chain(&mut call.within);
                let mut all: Vec<_> = call.arguments.iter_mut().chain(&mut call.filter).collect();
                all.extend(sorted.map(|item| &mut item.by));
                if let Some(Over::Inline(window)) = &mut call.over {
                    all.extend(window.operands_mut());
                }
                all
            }
        }
    }

    /// Which construct of SQL/JSON this is, if any.
    pub fn json_kind(&self) -> Option<super::JsonConstruct> {
        match &self.node {
            Node::Call(call) => Some(call.json.as_ref()?.form.kind),
            _ => None,
        }
    }

    /// The subquery of this node itself. Its operands are not searched.
    pub fn subquery_mut(&mut self) -> Option<&mut Query> {
        match &mut self.node {
            Node::Exists(query)
            | Node::Scalar(query)
            | Node::ArrayQuery(query)
            | Node::InQuery { query, .. }
            | Node::Quantified {
                right: Quantified::Query(query),
                ..
            } => Some(query),
            _ => None,
        }
    }
}

impl WindowSpec {
    /// The keys and frame offsets of the window, for rewriting.
    pub fn operands_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let bounds = self
            .frame
            .iter_mut()
            .flat_map(|frame| [&mut frame.start, &mut frame.end]);
        let offsets = bounds.filter_map(|bound| match bound {
            WindowBound::Preceding(offset) | WindowBound::Following(offset) => Some(offset),
            _ => None,
        });
        let sorted = self.order_by.iter_mut().map(|item| &mut item.by);
        self.partition_by.iter_mut().chain(sorted).chain(offsets)
    }
}

impl GroupItem {
    /// The expressions in this item and in the grouping sets within it.
    pub fn keys_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            GroupItem::Keys(keys) => keys.iter_mut().collect(),
            GroupItem::Rollup(lists) | GroupItem::Cube(lists) => {
                lists.iter_mut().flatten().collect()
            }
            GroupItem::Sets(items) => items.iter_mut().flat_map(GroupItem::keys_mut).collect(),
        }
    }
}

fn present<const N: usize>(parts: [Option<&mut Box<Expr>>; N]) -> Vec<&mut Expr> {
    parts.into_iter().flatten().map(Box::as_mut).collect()
}

impl super::Call {
    /// The name by which the function is registered, whatever its schema.
    pub fn registered_name(&self) -> &str {
        match self.name.as_slice() {
            [schema, name] if name.text == "gen_random_uuid" && schema.text != "pg_catalog" => {
                "pyql_random_uuid"
            }
            path => path.last().map_or("", |name| &name.text),
        }
    }
}
