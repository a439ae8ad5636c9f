//! Rows and damaged encodings from a seed, for comparing two codecs.

#![allow(dead_code, reason = "each comparison uses a part")]

use std::collections::BTreeMap;
use std::time::Duration;

use model::*;
use wire::msgpack::{Decoder, Encoder};

const KEYS: &str = "Namespace Partition ID Name Type Rules Service Template Failover Targets Ports Port Weights \
    Kind Locality Meta Check Checks NodeChecks ServiceChecks Definition Header Session Roles Policies Config \
    TemplateVariables BindVars Enforce AccessorID Hash ServiceTags Connect Peer SamenessGroup CreateTime";

pub(crate) struct Dice(pub(crate) u64);

/// Any MessagePack value.
#[derive(Clone)]
enum Tree {
    Scalar(Vec<u8>),
    List(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

impl Tree {
    fn of(write: impl FnOnce(&mut Encoder<'_>)) -> Self {
        let mut bytes = Vec::new();
        write(&mut Encoder::new(&mut bytes));
        Self::Scalar(bytes)
    }

    fn read(bytes: &[u8], input: &mut Decoder<'_>) -> Self {
        match input.peek().unwrap() {
            0x80..=0x8f | 0xde | 0xdf => Self::Map(
                (0..input.map().unwrap().unwrap())
                    .map(|_| (Self::read(bytes, input), Self::read(bytes, input)))
                    .collect(),
            ),
            0x90..=0x9f | 0xdc | 0xdd => Self::List(
                (0..input.array().unwrap().unwrap()).map(|_| Self::read(bytes, input)).collect(),
            ),
            _ => {
                let start = input.position();
                input.skip().unwrap();
                Self::Scalar(bytes[start..input.position()].to_vec())
            }
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Scalar(bytes) => out.extend(bytes),
            Self::List(list) => {
                Encoder::new(out).array_len(list.len());
                list.iter().for_each(|it| it.write(out));
            }
            Self::Map(map) => {
                Encoder::new(out).map_len(map.len());
                map.iter().flat_map(|(key, value)| [key, value]).for_each(|it| it.write(out));
            }
        }
    }
}

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit as u64).unwrap()
    }

    fn flag(&mut self) -> bool {
        self.below(2) == 0
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn uint(&mut self) -> u64 {
        self.next().checked_shr(self.pick(&[1, 3, 30, 50, 56, 60, 64, 64])).unwrap_or(0)
    }

    fn int(&mut self) -> i64 {
        self.uint().cast_signed() * self.pick(&[1, 1, 1, -1])
    }

    /// Returns a text that is rarely empty.
    fn name(&mut self) -> Text {
        match self.below(16) {
            0 => Text::default(),
            1 => b"\xff\0not UTF-8"[..].into(),
            2 => "long ".repeat(9).into(),
            _ => format!("t{}", self.below(50)).into(),
        }
    }

    pub(crate) fn text(&mut self) -> Text {
        if self.below(3) == 0 { Text::default() } else { self.name() }
    }

    fn id(&mut self) -> Uuid {
        if self.below(16) == 0 { Uuid::nil() } else { Uuid::from_u64_pair(self.next(), 1) }
    }

    pub(crate) fn maybe<T>(&mut self, one: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.flag().then(|| one(self))
    }

    pub(crate) fn list<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.pick(&[0, 0, 1, 2, 3])).map(|_| one(self)).collect()
    }

    fn texts(&mut self) -> Vec<Text> {
        self.list(Self::name)
    }

    fn map<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> BTreeMap<Text, T> {
        self.list(|it| (it.name(), one(it))).into_iter().collect()
    }

    fn pairs(&mut self) -> TextMap {
        self.map(Self::text)
    }

    fn locality(&mut self) -> Locality {
        self.maybe(|it| Locality { region: it.text(), zone: it.text() }).unwrap_or_default()
    }

    pub(crate) fn node(&mut self) -> Node {
        let mut meta = self.pairs();
        self.locality().add_to(&mut meta);
        Node {
            name: self.name(),
            address: self.text(),
            tagged_addresses: self.maybe(Self::pairs),
            id: self.text(),
            meta,
            create_index: self.uint(),
            modify_index: self.uint(),
        }
    }

    pub(crate) fn service(&mut self) -> Service {
        let mut row = Service {
            id: self.name(),
            name: self.text(),
            tags: self.maybe(Self::texts),
            address: self.text(),
            port: 0,
            enable_tag_override: self.flag(),
            meta: self.pairs(),
            create_index: self.uint(),
            modify_index: self.uint(),
            details: None,
        };
        if self.below(4) > 0 {
            row.set_weights(Weights {
                passing: self.pick(&[0, 1, 1, 300]),
                warning: self.pick(&[0, 1]),
            });
            row.set_tagged_addresses(
                self.map(|it| ServiceAddress { address: it.text(), port: it.int() }),
            );
            row.set_socket_path(self.text());
            row.set_ports(self.list(|it| ServicePort {
                name: it.text(),
                port: it.int(),
                is_default: it.flag(),
            }));
            row.set_locality(self.locality());
        }
        Service { port: self.int(), ..row }
    }

    pub(crate) fn check(&mut self) -> Check {
        let mut row = Check {
            node: self.text(),
            check_id: self.name(),
            name: self.text(),
            status: self.text(),
            notes: self.text(),
            output: self.text(),
            service_id: self.text(),
            service_name: self.text(),
            create_index: self.uint(),
            modify_index: self.uint(),
            details: None,
        };
        row.set_kind(self.pick(&["", "http", "session", "other"]).into());
        row.set_service_tags(&self.texts());
        let definition = self.list(|it| {
            let (name, kind) = it.pick(&DEFINITION_FIELDS);
            let value = match kind {
                DefinitionType::Text => DefinitionValue::Text(it.text()),
                DefinitionType::Flag => DefinitionValue::Flag(it.flag()),
                DefinitionType::Size => DefinitionValue::Size(it.uint()),
                DefinitionType::Duration => DefinitionValue::Duration(it.int()),
                DefinitionType::List => DefinitionValue::List(it.texts()),
                DefinitionType::Header => DefinitionValue::Header(it.map(Self::texts)),
            };
            (name.into(), value)
        });
        row.set_definition(definition.into_iter().collect());
        row
    }

    pub(crate) fn coordinate(&mut self) -> NodeCoordinate {
        let number = |it: &mut Self| it.int() as f64 / 7.0;
        let (error, adjustment, height) = (number(self), number(self), number(self));
        let coord = Coordinate { vec: self.list(number), error, adjustment, height };
        NodeCoordinate { node: self.name(), coord }
    }

    pub(crate) fn session(&mut self) -> Session {
        Session {
            id: self.id(),
            name: self.text(),
            node: self.name(),
            checks: self.texts(),
            lock_delay: self.int(),
            behavior: self.pick(&[Behavior::Release, Behavior::Delete]),
            ttl: self.text(),
            create_index: self.uint(),
            modify_index: self.uint(),
            service_checks: self.maybe(|it| it.texts().into()),
            lists: None,
        }
    }

    pub(crate) fn query(&mut self) -> PreparedQuery {
        let details = self.maybe(|it| QueryDetails {
            service_meta: it.pairs(),
            ignore_check_ids: it.texts(),
            targets: it.list(Self::text),
            remove_empty_tags: it.flag(),
        });
        PreparedQuery {
            id: self.id(),
            name: self.text(),
            session: self.maybe(Self::id),
            token: self.text(),
            template: QueryTemplate {
                kind: self.pick(&["", "", "", "name_prefix_match", "other"]).into(),
                regexp: self.pick(&["", "", "^a", "("]).into(),
            },
            service: QueryService {
                service: self.text(),
                nearest_n: self.int(),
                datacenters: self.maybe(Self::texts),
                only_passing: self.flag(),
                near: self.text(),
                tags: self.maybe(Self::texts),
                node_meta: self.pairs(),
                details: details.and_then(QueryDetails::if_set),
            },
            dns_ttl: self.text(),
            create_index: self.uint(),
            modify_index: self.uint(),
        }
    }

    fn privileges(&mut self) -> Privileges {
        let link = |it: &mut Self| AclLink { id: it.id(), name: it.text() };
        let privileges = self.maybe(|it| Privileges {
            policies: it.list(link),
            roles: it.list(link),
            service_identities: it
                .list(|it| ServiceIdentity { name: it.text(), datacenters: it.texts() }),
            node_identities: it.list(|it| NodeIdentity { name: it.text(), datacenter: it.text() }),
            templates: it.list(|it| TemplatedPolicy {
                id: it.text(),
                template: it.text(),
                name: it.text(),
                datacenters: it.texts(),
            }),
        });
        privileges.unwrap_or_default()
    }

    pub(crate) fn token(&mut self) -> AclToken {
        let details = match self.below(4) {
            0 => None,
            1 => Some(TokenDetails::with_accessor(self.id())),
            _ => Some(TokenDetails {
                accessor: self.id(),
                privileges: self.privileges(),
                is_local: self.flag(),
                created_ms: self.maybe(Self::uint),
                expires_ms: self.maybe(Self::uint),
                auth_method: self.text(),
                expiry_detail: TimeDetail {
                    offset_minutes: self.pick(&[0, -1, 60]),
                    nanos: self.pick(&[0, 999_999]),
                },
            }),
        };
        AclToken {
            id: if self.below(8) == 0 { ANONYMOUS.into() } else { self.name() },
            name: self.text(),
            kind: self.pick(&["", "client", "management", "other"]).into(),
            rules: self.text(),
            create_index: self.uint(),
            modify_index: self.uint(),
            details: details.map(Box::new),
        }
    }

    pub(crate) fn policy(&mut self) -> AclPolicy {
        AclPolicy {
            id: self.id(),
            name: self.name(),
            description: self.text(),
            rules: self.text(),
            datacenters: self.texts(),
            create_index: self.uint(),
            modify_index: self.uint(),
            enforce: self.maybe(Self::flag),
        }
    }

    pub(crate) fn role(&mut self) -> AclRole {
        AclRole {
            id: self.id(),
            name: self.name(),
            description: self.text(),
            privileges: self.privileges(),
            create_index: self.uint(),
            modify_index: self.uint(),
        }
    }

    pub(crate) fn method(&mut self) -> AuthMethod {
        AuthMethod {
            name: self.name(),
            kind: self.text(),
            display_name: self.text(),
            description: self.text(),
            max_token_ttl: Duration::from_millis(self.uint()),
            token_locality: self.text(),
            config: self.map(|it| match it.below(5) {
                0 => ConfigValue::Text(it.text()),
                1 => ConfigValue::Number(it.int()),
                2 => ConfigValue::Bool(it.flag()),
                3 => ConfigValue::List(it.texts()),
                _ => ConfigValue::Map(it.pairs()),
            }),
            is_global: self.flag(),
            create_index: self.uint(),
            modify_index: self.uint(),
        }
    }

    pub(crate) fn rule(&mut self) -> BindingRule {
        BindingRule {
            id: self.id(),
            description: self.text(),
            auth_method: self.text(),
            selector: self.text(),
            bind_type: self.text(),
            bind_name: self.text(),
            bind_variable: self.text(),
            is_global: self.flag(),
            create_index: self.uint(),
            modify_index: self.uint(),
        }
    }

    fn key(&mut self) -> Tree {
        let key = self.pick(&Vec::from_iter(KEYS.split_whitespace()));
        Tree::of(|out| _ = out.raw(key.as_bytes()))
    }

    fn tree(&mut self) -> Tree {
        match self.below(14) {
            0 | 1 => Tree::of(|out| _ = out.nil()),
            2 => Tree::of(|out| _ = out.int(self.int())),
            3 => Tree::of(|out| _ = out.uint(self.next())),
            4 => Tree::of(|out| _ = out.bool(self.flag())),
            5 => Tree::of(|out| _ = out.f64(1.5)),
            6 => Tree::of(|out| _ = out.raw(&self.text())),
            7 => {
                Tree::of(|out| _ = out.raw(self.pick(&[&b"default"[..], &[b'x'; 36], &[b'0'; 36]])))
            }
            8 => Tree::Scalar(b"\xc4\x01b".to_vec()),
            // The heads of a list and of a map at and above the limit.
            9 => Tree::Scalar(vec![self.pick(&[0xdd, 0xdf]), 0, 1, 0, self.pick(&[0, 1])]),
            10 => {
                let mut time = vec![self.pick(&[1, 2, 3])];
                time.extend([self.int(), self.int()].map(i64::to_be_bytes).concat());
                Tree::of(|out| _ = out.raw(&time[..self.pick(&[3, 15, 15, 16, 17])]))
            }
            11 => Tree::List(self.list(Self::tree)),
            _ => Tree::Map(self.list(|it| (it.key(), it.tree()))),
        }
    }

    fn mutate(&mut self, tree: &mut Tree) {
        let choice = self.below(20);
        match tree {
            Tree::List(list) if !list.is_empty() && choice < 16 => {
                let at = self.below(list.len());
                self.mutate(&mut list[at]);
            }
            Tree::Map(map) if !map.is_empty() && choice < 19 => {
                let (at, other) = (self.below(map.len()), self.below(map.len()));
                match choice {
                    0 => _ = map.remove(at),
                    1 => map.swap(at, other),
                    2 | 3 => map.insert(at, (self.key(), self.tree())),
                    4..=6 => {
                        let (key, mut value) = map[at].clone();
                        self.mutate(&mut value);
                        map.push((key, value));
                    }
                    7 => map[at].0 = self.tree(),
                    // Nil fits each position, so the decoder gets to the last value.
                    8 | 9 => {
                        let mut list = vec![Tree::of(|out| _ = out.nil()); self.below(16)];
                        list.push(map[at].1.clone());
                        if list.len() > 2 {
                            let name = Tree::of(|out| _ = out.raw(b"n"));
                            list[..2].fill(name);
                        }
                        *tree = Tree::List(list);
                    }
                    _ => self.mutate(&mut map[at].1),
                }
            }
            _ => *tree = self.tree(),
        }
    }

    /// Returns a valid encoding with changes of its structure, its bytes, or both.
    pub(crate) fn damage(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut tree = Tree::read(bytes, &mut Decoder::new(bytes));
        for _ in 0..self.pick(&[1, 1, 2, 3]) {
            self.mutate(&mut tree);
        }
        let mut bytes = Vec::new();
        tree.write(&mut bytes);
        let at = self.below(bytes.len());
        match self.below(12) {
            0 => bytes.truncate(at),
            1 => bytes[at] = self.next().to_le_bytes()[0],
            2 => bytes.push(0),
            _ => {}
        }
        bytes
    }
}
