use super::*;

#[test]
fn every_type_keeps_its_number() {
    for code in 0..=u16::MAX {
        assert_eq!(RecordType::from_code(code).code(), code);
    }
}

fn request(name: &str) -> Request {
    Request {
        id: 7,
        recursion_desired: true,
        checking_disabled: false,
        authentic_data: false,
        question: Some(Question {
            name: Name::parse(name.as_bytes()).unwrap(),
            record_type: RecordType::Srv,
            class: CLASS_IN,
        }),
        edns: None,
    }
}

/// An answer with many records whose names share suffixes in various ways, some at offsets beyond the reach of a pointer.
fn message(records: usize) -> Message {
    let mut message = Message::new(ResponseCode::NoError);
    for n in 0..records {
        let name = |text: String| Name::parse(text.as_bytes()).unwrap();
        let target = name(format!("n{}.node.dc{}.consul", n % 700, n % 3));
        message.answers.push(Record {
            name: name("web.service.consul".to_owned()),
            ttl: 5,
            data: RecordData::Srv { port: 80, weight: 1, target: target.clone() },
        });
        message.additional.push(Record {
            name: target,
            ttl: 5,
            data: RecordData::Cname(name(format!("x{n}.WEB.service.consul"))),
        });
    }
    message
}

#[test]
fn hickory_decodes_what_is_encoded() {
    let request = request("web.service.consul");
    for records in [0, 1, 2, 10, 100, 1000] {
        let mut sizes = Vec::new();
        for compression in [false, true] {
            let options = EncodeOptions { recursion_available: false, compression };
            let message = message(records);
            let bytes = encode_whole(&request, &message, options);
            sizes.push(bytes.len());
            let uncompressed: usize = [&message.answers, &message.additional]
                .into_iter()
                .flatten()
                .map(Record::size)
                .sum();
            assert!(compression || bytes.len() == overhead(&request) + uncompressed);
            let read = HickoryMessage::from_vec(&bytes).unwrap();
            for (records, expected) in
                [(&read.answers, &message.answers), (&read.additionals, &message.additional)]
            {
                assert_eq!(records.len(), expected.len());
                for (read, expected) in records.iter().zip(expected) {
                    assert_eq!(convert_name(&read.name).unwrap(), expected.name);
                    match (&read.data, &expected.data) {
                        (RData::SRV(srv), RecordData::Srv { target, .. }) => {
                            assert_eq!(convert_name(&srv.target).unwrap(), *target);
                        }
                        (RData::CNAME(cname), RecordData::Cname(target)) => {
                            assert_eq!(convert_name(&cname.0).unwrap(), *target);
                        }
                        other => panic!("{other:?}"),
                    }
                }
            }
        }
        assert!(sizes[1] <= sizes[0]);
    }
}

#[test]
fn long_answers_are_truncated() {
    let request = request("web.service.consul");
    let options = EncodeOptions { recursion_available: false, compression: true };
    for limit in [512, 1232, MESSAGE_MAX] {
        let bytes = encode(&request, message(3000), options, limit);
        assert!(bytes.len() <= limit);
        let read = HickoryMessage::from_vec(&bytes).unwrap();
        assert!(read.metadata.truncation && !read.answers.is_empty());
    }
}
