//! What attributes tell of the extended ones.

use std::sync::Arc;

use bytes::Bytes;
use mfs_proto::v1;

use super::error::{Malformed, Problem};
use super::field;
use crate::types::{XattrSummary, Xattrs};

const FIELD: &str = "attr.xattrs";

pub(super) fn encode(xattrs: &Xattrs) -> Option<Box<v1::XattrSummary>> {
    let Xattrs::Some(summary) = xattrs else { return None };
    let XattrSummary { names, has_trusted, values: [acl, default_acl, label] } =
        (**summary).clone();
    Some(Box::new(v1::XattrSummary { names, has_trusted, acl, default_acl, label }))
}

pub(super) fn decode(plain: bool, told: Option<&v1::XattrSummary>) -> Result<Xattrs, Malformed> {
    let Some(told) = told else { return Ok(if plain { Xattrs::None } else { Xattrs::Unknown }) };
    if plain || told.names.last().is_some_and(|last| *last != 0) {
        return Err(Malformed { field: FIELD, problem: Problem::Contradiction });
    }
    let value = |value: &Option<Bytes>| value.as_deref().map(detached).transpose();
    Ok(Xattrs::Some(Arc::new(XattrSummary {
        names: detached(&told.names)?,
        has_trusted: told.has_trusted,
        values: [value(&told.acl)?, value(&told.default_acl)?, value(&told.label)?],
    })))
}

/// A copy: attributes are remembered, and would keep the whole message.
fn detached(bytes: &[u8]) -> Result<Bytes, Malformed> {
    field::length_at_most(FIELD, bytes.len(), XattrSummary::MAX_LEN)?;
    Ok(Bytes::copy_from_slice(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_long_unended_or_of_a_plain_file_is_refused() {
        let good = v1::XattrSummary { names: "user.a\0".into(), ..Default::default() };
        assert!(decode(false, Some(&good)).is_ok() && decode(true, Some(&good)).is_err());
        let unended = v1::XattrSummary { names: "user.a".into(), ..good.clone() };
        let long =
            v1::XattrSummary { label: Some(vec![1; XattrSummary::MAX_LEN + 1].into()), ..good };
        assert!(decode(false, Some(&unended)).is_err() && decode(false, Some(&long)).is_err());
    }
}
