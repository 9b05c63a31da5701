//! Compares the positions of bytes in random datatypes with a plain enumeration.

use super::Buffers;
use super::buffers::Byte;
use relive_eventlog::regions::{Item, Peers, Region};

fn draws(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut random = fastrand::Rng::with_seed(seed);
    move |limit| random.u64(..limit)
}

fn decoded(mut bytes: &[u8]) -> Buffers {
    let mut buffers = Buffers::default();
    buffers.add(1, std::iter::from_fn(|| Item::take(&mut bytes)));
    buffers
}

#[test]
fn each_byte_has_its_position_in_the_message_and_gaps_have_none() {
    const START: u64 = 1000;
    for seed in 0..300 {
        let mut draw = draws(seed);
        let (mut blocks, mut end) = (Vec::new(), 0);
        for _ in 0..=draw(4) {
            let (offset, bytes) = (end + draw(3), 1 + draw(4));
            end = offset + bytes;
            blocks.insert(draw(blocks.len() as u64 + 1) as usize, (offset, bytes));
        }
        let extent = (end + draw(3)) as i64 * if draw(4) == 0 { -1 } else { 1 };
        let each = 1 + draw(3);
        let region = Region { is_sent: false, peers: Peers::Each(each), address: START, count: 3 * each, datatype: 7 };
        let mut items = vec![Item::Datatype { number: 7, extent }];
        items.extend(blocks.iter().map(|&(offset, bytes)| Item::Block { offset: offset as i64, bytes }));
        let mut encoded = Vec::new();
        for item in items.into_iter().chain([Item::Region(region)]) {
            item.write(&mut |byte| encoded.push(byte));
        }
        let buffers = decoded(&encoded);
        let element = |index: u64| {
            let start = START.wrapping_add_signed(index as i64 * extent);
            blocks.iter().flat_map(move |&(offset, bytes)| start + offset..start + offset + bytes)
        };
        let addresses: Vec<u64> = (0..region.count).flat_map(element).collect();
        let share = addresses.len() as u64 / 3;
        for address in START - 300..START + 300 {
            let position = addresses.iter().position(|&it| it == address).map(|it| it as u64);
            let expected = position.map(|it| Byte { member: Some(it / share), offset: it % share });
            assert_eq!(buffers.received_at(1, address), expected, "seed {seed}");
            assert!(expected.is_none_or(|byte| buffers.address_of(1, false, byte) == Some(address)), "seed {seed}");
        }
    }
}

#[test]
fn extreme_numbers_give_no_member_to_a_region_without_members() {
    let mut draw = draws(1);
    let mut extreme = || [0, 1, 2, u64::MAX, 1 << 63, (1 << 63) - 1][draw(6) as usize];
    for _ in 0..20_000 {
        let mut buffers = Buffers::default();
        let items = [
            Item::Datatype { number: 1, extent: extreme() as i64 },
            Item::Block { offset: extreme() as i64, bytes: extreme() },
            Item::Region(Region {
                is_sent: false,
                peers: Peers::Implied,
                address: extreme(),
                count: extreme(),
                datatype: 1,
            }),
        ];
        buffers.add(1, items.into_iter());
        let address = buffers.address_of(1, false, Byte { member: None, offset: extreme() }).unwrap_or(extreme());
        assert_eq!(buffers.received_at(1, address).and_then(|byte| byte.member), None);
    }
}
