//! `math.random`: other numbers in each run, but after `randomseed` those that Redis gives.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, Table};

use super::failure::bad_argument;

/// The generator of C's `lrand48`.
#[derive(Debug, Default)]
pub(crate) struct Random(Cell<u64>);

impl Random {
    pub(crate) fn seed(&self, seed: u32) {
        self.0.set(u64::from(seed) << 16 | 0x330e);
    }

    /// From 0 to below 1.
    fn next(&self) -> f64 {
        const GREATEST: u64 = i32::MAX as u64;
        let state = self.0.get().wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & 0xffff_ffff_ffff;
        self.0.set(state);
        (state >> 17) as f64 % GREATEST as f64 / GREATEST as f64
    }
}

/// Replaces Lua's own functions, which all states of a process share.
pub(crate) fn install(lua: &Lua, math: &Table, random: &Rc<Random>) -> mlua::Result<()> {
    let own = random.clone();
    let next = move |lua: &Lua, (first, last): (Option<f64>, Option<f64>)| {
        let drawn = own.next();
        let (low, high, index) = match (first, last) {
            (None, _) => return Ok(drawn),
            (Some(high), None) => (1.0, high.trunc(), 1),
            (Some(low), Some(high)) => (low.trunc(), high.trunc(), 2),
        };
        if low > high {
            return Err(bad_argument(lua, index, "random", "interval is empty"));
        }
        Ok((drawn * (high - low + 1.0)).floor() + low)
    };
    math.raw_set("random", lua.create_function(next)?)?;
    let own = random.clone();
    let seed = lua.create_function(move |_, seed: f64| {
        own.seed(seed as i64 as u32);
        Ok(())
    })?;
    math.raw_set("randomseed", seed)
}
