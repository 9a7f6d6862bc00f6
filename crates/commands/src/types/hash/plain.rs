//! The commands on hashes that take no expiry. Those that replace a value remove the field's
//! expiry; increments keep it.

use bytes::Bytes;

use super::Hash;
use crate::args::{NOT_A_FLOAT, SYNTAX_ERROR};
use crate::call::{Call, Draw, Outcome, Scan};
use crate::call::{count_of, flag};
use crate::spec::{Spec, commands};
use crate::{Aggregate, Args, Encoder, LongDouble, Reply, integer};

fn put_all(call: &mut Call<'_>) -> Result<usize, crate::Refusal> {
    if !call.len().is_multiple_of(2) {
        return Err(call.wrong_number());
    }
    let pairs = call.rest(2);
    let hash = call.fill::<Hash>(1)?;
    let mut added = 0;
    for pair in pairs.as_chunks::<2>().0 {
        added += usize::from(hash.set(pair[0].clone(), pair[1].clone(), None));
    }
    call.changed(1, "hset");
    Ok(added)
}

fn hset(call: &mut Call<'_>) -> Outcome {
    count_of(put_all(call)?)
}

fn hmset(call: &mut Call<'_>) -> Outcome {
    put_all(call)?;
    Ok(Reply::Ok)
}

fn hsetnx(call: &mut Call<'_>) -> Outcome {
    let (field, value) = (call.word(2), call.word(3));
    let hash = call.fill::<Hash>(1)?;
    let is_new = !hash.contains(field);
    if is_new {
        hash.set(field.clone(), value.clone(), None);
        call.changed(1, "hset");
    }
    flag(is_new)
}

fn hget(call: &mut Call<'_>) -> Outcome {
    let field = call.word(2);
    let hash = call.see::<Hash>(1)?;
    Ok(Reply::bulk_or_nil(hash.and_then(|hash| hash.get(field))))
}

fn hmget(call: &mut Call<'_>) -> Outcome {
    let fields = call.rest(2);
    let hash = call.see::<Hash>(1)?;
    let value = |field: &Bytes| Reply::bulk_or_nil(hash.and_then(|hash| hash.get(field)));
    Ok(Reply::Array(fields.iter().map(value).collect()))
}

/// The reply with all fields. `add` gets each name and value.
fn show(
    call: &mut Call<'_>,
    aggregate: Aggregate,
    add: impl Fn(&mut Encoder, &[u8], &[u8]),
) -> Outcome {
    let mut reply = Encoder::new(aggregate);
    if let Some(hash) = call.see::<Hash>(1)? {
        // The order is that of `Hash::iter`.
        for field in hash
            .expiring
            .iter()
            .flat_map(|fields| fields.live(hash.now_ms))
        {
            add(&mut reply, &field.name, &field.value);
        }
        hash.persistent.show(&mut reply, add)?;
    }
    Ok(call.db.reply(reply))
}

fn hgetall(call: &mut Call<'_>) -> Outcome {
    show(call, Aggregate::Map, Encoder::add_pair)
}

fn hkeys(call: &mut Call<'_>) -> Outcome {
    show(call, Aggregate::Array, |reply, name, _| reply.add(name))
}

fn hvals(call: &mut Call<'_>) -> Outcome {
    show(call, Aggregate::Array, |reply, _, value| reply.add(value))
}

fn hlen(call: &mut Call<'_>) -> Outcome {
    let hash = call.see::<Hash>(1)?;
    count_of(hash.map_or(0, Hash::len))
}

fn hstrlen(call: &mut Call<'_>) -> Outcome {
    let field = call.word(2);
    let hash = call.see::<Hash>(1)?;
    let value = hash.and_then(|hash| hash.get(field));
    count_of(value.map_or(0, |value| value.len()))
}

fn hexists(call: &mut Call<'_>) -> Outcome {
    let field = call.word(2);
    let hash = call.see::<Hash>(1)?;
    flag(hash.is_some_and(|hash| hash.contains(field)))
}

fn hdel(call: &mut Call<'_>) -> Outcome {
    let fields = call.rest(2);
    let feed = call.db.feed();
    let hash = call.edit::<Hash>(1)?;
    let removed = hash.map_or(0, |hash| hash.remove_all(fields, &feed));
    call.changed_by(removed, "hdel")
}

fn hincrby(call: &mut Call<'_>) -> Outcome {
    let (field, change) = (call.word(2), call.integer(3)?);
    let hash = call.fill::<Hash>(1)?;
    let old = hash.get(field).map_or(Some(0), |old| integer(&old));
    let old = old.ok_or("ERR hash value is not an integer")?;
    let sum = old.checked_add(change);
    let sum = sum.ok_or("ERR increment or decrement would overflow")?;
    hash.update(field.clone(), sum.to_string().into());
    call.changed(1, "hincrby");
    Ok(Reply::Integer(sum))
}

fn hincrbyfloat(call: &mut Call<'_>) -> Outcome {
    let (field, change) = (call.word(2), LongDouble::parse(call.word(3)));
    let change = change.ok_or(NOT_A_FLOAT)?;
    if !change.is_finite() {
        return Err("ERR value is NaN or Infinity".into());
    }
    let hash = call.fill::<Hash>(1)?;
    let old = hash.get(field);
    let old = old.as_deref().unwrap_or(b"0");
    let old = LongDouble::parse(old).ok_or("ERR hash value is not a float")?;
    let sum = old.sum(change);
    let sum = sum.ok_or("ERR increment would produce NaN or Infinity")?;
    let text = Bytes::from(sum.to_string());
    hash.update(field.clone(), text.clone());
    call.changed(1, "hincrbyfloat");
    Ok(Reply::Bulk(text))
}

fn hrandfield(call: &mut Call<'_>) -> Outcome {
    let draw = Draw::parse(call)?;
    let are_values_wanted = call.len() == 4 && call.is(3, "WITHVALUES");
    if call.len() > 4 || call.len() == 4 && !are_values_wanted {
        return Err(SYNTAX_ERROR.into());
    }
    let words = call.len();
    let mut random = call.db.random().split();
    let feed = call.db.feed();
    let strings = 1 + usize::from(are_values_wanted);
    let hash = call.see::<Hash>(1)?;
    let places = draw.places(hash.map_or(0, Hash::len), strings, &mut random, &feed)?;
    let drawn = hash.map(|hash| hash.pick(places, are_values_wanted, &feed));
    let drawn = drawn.unwrap_or_default().into_iter();
    let drawn = drawn.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value)));
    Ok(match words {
        2 => drawn.map(|(field, _)| field).next().unwrap_or(Reply::Nil),
        3 => Reply::Array(drawn.map(|(field, _)| field).collect()),
        _ => Reply::Pairs(drawn.collect()),
    })
}

fn hscan(call: &mut Call<'_>) -> Outcome {
    let scan = Scan::parse(call)?;
    let sizes = call.db.sizes();
    let hash = call.see::<Hash>(1)?;
    let (fields, next) = hash.map_or_else(Default::default, |hash| {
        hash.scan(scan.cursor, scan.count, sizes)
    });
    let fields = fields.into_iter().filter(|(field, _)| scan.takes(field));
    let both =
        fields.flat_map(|(field, value)| [Some(field.clone()), scan.has_values.then_some(value)]);
    let elements = Encoder::of(Aggregate::Array, both.flatten());
    Scan::reply(call.db.reply(elements), next)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Hash:
    "HSET" -4 [WRITE DENYOOM FAST BATCH] key(W) => hset, "Sets fields";
    "HMSET" -4 [WRITE DENYOOM FAST BATCH] key(W) => hmset, "Sets fields, and replies OK";
    "HSETNX" 4 [WRITE DENYOOM FAST BATCH] key(W) => hsetnx, "Sets a field if it does not exist";
    "HGET" 3 [READONLY FAST] key(R) => hget, "Returns the value of a field";
    "HMGET" -3 [READONLY FAST] key(R) => hmget, "Returns the values of fields";
    "HGETALL" 2 [READONLY] key(R) => hgetall, "Returns all fields and values";
    "HKEYS" 2 [READONLY] key(R) => hkeys, "Returns all fields";
    "HVALS" 2 [READONLY] key(R) => hvals, "Returns all values";
    "HLEN" 2 [READONLY FAST] key(META) => hlen, "Counts the fields";
    "HSTRLEN" 3 [READONLY FAST] key(META) => hstrlen, "Returns the length of a field's value";
    "HEXISTS" 3 [READONLY FAST] key(META) => hexists, "Tests whether a field exists";
    "HDEL" -3 [WRITE FAST BATCH] key(W) => hdel, "Removes fields";
    "HINCRBY" 4 [WRITE DENYOOM FAST BATCH] key(RW) => hincrby, "Adds an integer to a field";
    "HINCRBYFLOAT" 4 [WRITE DENYOOM FAST] key(RW) => hincrbyfloat, "Adds a float to a field";
    "HRANDFIELD" -2 [READONLY] key(R) => hrandfield, "Returns random fields";
    "HSCAN" -3 [READONLY] key(R) => hscan, "Iterates over the fields";
};
