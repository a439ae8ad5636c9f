use proptest::prelude::*;

use super::*;

fn kind() -> impl Strategy<Value = Kind> {
    proptest::sample::select(Kind::ALL.as_slice())
}

#[test]
fn a_declared_length_is_not_trusted() {
    let mut bytes = vec![1, 7, 0, 0, 0];
    bytes.extend_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(decode(&bytes), Err(FrameError::TooLong(u32::MAX)));
    assert_eq!(decode(&[0; HEADER_SIZE]), Err(FrameError::UnknownKind(0)));
}

#[test]
fn unfinished_messages_are_bounded_in_number_length_and_sum() {
    let room = ByteBudget::new(100);
    let mut assembly = Assembler::new(60, Arc::clone(&room));
    assembly.add_part(1, &[1; 60]).unwrap();
    assert_eq!(assembly.add_part(1, &[1]), Err(FrameError::MessageTooLong(60)));
    for part in [&[2; 30][..], &[2; 20], &[2]] {
        assembly.add_part(2, part).unwrap();
    }
    assert_eq!(room.taken(), 61);
    assert_eq!(assembly.finish(2, &[2]), Err(FrameError::BudgetExceeded));
    assert_eq!(assembly.finish(2, &[4]), Ok(vec![4]));
    assert_eq!(assembly.finish(3, &[3; 61]), Err(FrameError::MessageTooLong(60)));
    drop(assembly);
    assert_eq!(room.taken(), 0);

    let mut assembly = Assembler::new(60, Arc::clone(&room));
    for id in 0..8 {
        assembly.add_part(id, &[]).unwrap();
    }
    assert_eq!(assembly.add_part(8, &[]), Err(FrameError::TooManyPartial));
    assert_eq!(assembly.finish(0, &[5]), Ok(vec![5]));
    assert_eq!(assembly.add_part(8, &[1]), Ok(()));
    assert_eq!(room.taken(), 1);
}

proptest! {
    #[test]
    fn encoding_round_trips(kind in kind(), id: u32, payload: Vec<u8>, rest: Vec<u8>) {
        let frame = Frame { kind, id, payload: &payload };
        let mut bytes = Vec::new();
        append(&mut bytes, frame);
        for length in 0..bytes.len() {
            prop_assert_eq!(decode(&bytes[..length]), Ok(None));
        }
        let size = bytes.len();
        bytes.extend_from_slice(&rest);
        prop_assert_eq!(decode(&bytes), Ok(Some((frame, size))));
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
        let _ = decode(&bytes);
    }
}
