//! The commands that combine sorted sets and sets, and return, count or store the result.
//!
//! Invariant: as in Valkey, the types of the sources are checked before the options. A destination may be among the
//! sources.

use super::layout::{self, SortedSet, write_member};
use super::score;
use crate::argument::integer;
use crate::collections::algebra::{self, Aggregate, Members, Operand, Operation, Scored};
use crate::collections::shape::Shape;
use crate::collections::{Call, Keys, refusal};
use crate::error::{CommandError, small_letters};
use crate::set::Set;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_protocol::codec::resp::request::Arguments;

/// ZUNION count key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT] [WITHSCORES]
pub(crate) fn zunion(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Operation::Union)
}

/// ZINTER count key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT] [WITHSCORES]
pub(crate) fn zinter(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Operation::Intersection)
}

/// ZDIFF count key [key ...] [WITHSCORES]
pub(crate) fn zdiff(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Operation::Difference)
}

/// ZUNIONSTORE destination count key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT]
pub(crate) fn zunionstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Union, KeyEvent::Zunionstore)
}

/// ZINTERSTORE destination count key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT]
pub(crate) fn zinterstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Intersection, KeyEvent::Zinterstore)
}

/// ZDIFFSTORE destination count key [key ...]
pub(crate) fn zdiffstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Difference, KeyEvent::Zdiffstore)
}

/// ZINTERCARD count key [key ...] [LIMIT limit]
pub(crate) fn zintercard(call: &mut Call<'_>) -> Result<(), CommandError> {
    let query = Query::parse(&mut call.keys, &call.arguments, Operation::Intersection, Output::Count)?;
    call.out.count(algebra::count_common(&query.operands, query.limit)?);
    Ok(())
}

fn list(call: &mut Call<'_>, operation: Operation) -> Result<(), CommandError> {
    let query = Query::parse(&mut call.keys, &call.arguments, operation, Output::List)?;
    let result = query.sorted(operation)?;
    let shape = Shape::chosen(query.with_scores, &call.out);
    shape.begin_list(result.len(), &mut call.out);
    result.iter().for_each(|(member, score)| write_member(member, *score, shape, &mut call.out));
    Ok(())
}

fn store(call: &mut Call<'_>, operation: Operation, event: KeyEvent) -> Result<(), CommandError> {
    // A cluster then fetches the destination together with the sources.
    call.keys.type_of(&call.arguments[1]);
    let query = Query::parse(&mut call.keys, &call.arguments, operation, Output::Key)?;
    let members = layout::copies(query.sorted(operation)?.into_iter().map(Ok))?;
    drop(query);
    call.out.count(members.len());
    layout::replace(&mut call.keys, &call.arguments[1], &members, event)
}

/// What becomes of a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Output {
    List,
    Count,
    Key,
}

/// The sources and the options of a command.
struct Query<'k> {
    operands: Vec<Operand<'k>>,
    aggregate: Aggregate,
    with_scores: bool,
    limit: usize,
}

impl<'k> Query<'k> {
    fn parse(
        keys: &'k mut Keys<'_>,
        arguments: &Arguments<'_>,
        operation: Operation,
        output: Output,
    ) -> Result<Self, CommandError> {
        let count_at = if output == Output::Key { 2 } else { 1 };
        let operands = read_operands(keys, arguments, count_at)?;
        let mut rest = arguments.behind(count_at + 1 + operands.len());
        let mut query = Self { operands, aggregate: Aggregate::Sum, with_scores: false, limit: usize::MAX };
        let combines_scores = operation != Operation::Difference && output != Output::Count;
        while let Some(option) = rest.get(0) {
            let is = |name: &str, values: usize| {
                option.eq_ignore_ascii_case(name.as_bytes()) && values < rest.len()
            };
            let values = if combines_scores && is("WEIGHTS", query.operands.len()) {
                for (operand, weight) in query.operands.iter_mut().zip(rest.iter_from(1, 1)) {
                    operand.weight =
                        score::parse(weight).ok_or_else(|| refusal("ERR weight value is not a float"))?;
                }
                query.operands.len()
            } else if combines_scores && is("AGGREGATE", 1) {
                let known = [
                    ("SUM", Aggregate::Sum),
                    ("MIN", Aggregate::Minimum),
                    ("MAX", Aggregate::Maximum),
                    ("COUNT", Aggregate::Count),
                ];
                let named = known.iter().find(|(name, _)| rest[1].eq_ignore_ascii_case(name.as_bytes()));
                query.aggregate = named.ok_or(CommandError::Syntax)?.1;
                1
            } else if output == Output::List && is("WITHSCORES", 0) {
                query.with_scores = true;
                0
            } else if output == Output::Count && is("LIMIT", 1) {
                query.limit = algebra::limit(&rest[1])?;
                1
            } else {
                return Err(CommandError::Syntax);
            };
            rest = rest.behind(1 + values);
        }
        Ok(query)
    }

    /// The result, in the order of a sorted set.
    fn sorted(&self, operation: Operation) -> Result<Vec<Scored<'_>>, CommandError> {
        let mut result = operation.apply(&self.operands, self.aggregate)?;
        // Adding 0 turns -0 into 0.
        result.sort_unstable_by(|one, other| {
            (one.1 + 0.0).total_cmp(&(other.1 + 0.0)).then_with(|| one.0.cmp(&other.0))
        });
        Ok(result)
    }
}

/// Reads the keys of `count key [key ...]`, which begins at `count_at`.
fn read_operands<'k>(
    keys: &'k mut Keys<'_>,
    arguments: &Arguments<'_>,
    count_at: usize,
) -> Result<Vec<Operand<'k>>, CommandError> {
    let count = integer(&arguments[count_at])?;
    if count < 1 {
        let name = small_letters(&arguments[0]);
        return Err(refusal(format!("ERR at least 1 input key is needed for '{name}' command")));
    }
    let sources: Vec<&[u8]> = arguments.iter_from(count_at + 1, 1).take(count as usize).collect();
    if sources.len() < count as usize {
        return Err(CommandError::Syntax);
    }
    let mut operands = Vec::with_capacity(sources.len());
    for (value_type, collection) in keys.read_all(&sources, &[ValueType::SortedSet, ValueType::Set])? {
        let members: Box<dyn Members> = match value_type {
            ValueType::Set => Box::new(Set::new(collection)?),
            _ => Box::new(SortedSet(collection)),
        };
        operands.push(Operand { members, weight: 1.0 });
    }
    Ok(operands)
}
