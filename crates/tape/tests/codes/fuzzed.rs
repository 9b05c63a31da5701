//! What the fuzz target `tape` does with its input.

use relive_tape::header::Header;
use relive_tape::{access, rpc};

/// A tape, bare records or an identifier: whatever decodes survives a round trip.
pub(crate) fn tape(input: &[u8]) {
    let bytes = Header::parse(input).map_or(input, |(header, records)| {
        assert_eq!(Header::parse(&[&header.to_bytes()[..], records].concat()), Ok((header, records)));
        records
    });
    for record in access::records(bytes).flatten() {
        let mut again = Vec::new();
        record.encode(|byte| again.push(byte));
        assert_eq!(access::Record::decode(&mut &again[..]), Ok(record));
    }
    let (records, mut encoder, mut again) =
        (rpc::decode(bytes).flatten().collect::<Vec<_>>(), rpc::Encoder::default(), Vec::new());
    for record in &records {
        encoder.encode(record, &mut again);
    }
    assert_eq!(rpc::decode(&again).collect::<Result<Vec<_>, _>>(), Ok(records));
    if let Ok(request) = String::from_utf8_lossy(input).parse::<rpc::RequestId>() {
        assert_eq!(request.to_string().parse(), Ok(request));
    }
}
