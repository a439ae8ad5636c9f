//! The life of tokens and policies in one datacenter.

use model::{
    ANONYMOUS_ACCESSOR, AclInfo, AclList, AclObjects, AclToken, CatalogTxnRead,
    GLOBAL_MANAGEMENT_ID, Grant, KvList, KvOp, KvVerb, Policy, PolicyList, ResolvedToken, TokenGet,
    TokenId, TokenList, TokenSelf, TxnOp, TxnRead, Uuid, operation,
};
use rpc::{OperateOptions, RestoreOptions};
use tokio::time::sleep;

use super::*;
use crate::setup::{fixture, set, stream};

#[tokio::test(start_paused = true)]
async fn acl_rules_decide_who_manages_tokens_and_sees_secrets() {
    let (_server, root) = start(Acl { default_policy: DefaultPolicy::Allow, ..settings() }).await;
    for (access, reads, writes) in
        [("", false, false), ("read", true, false), ("write", true, true)]
    {
        let name = format!("p{access}");
        root.policy(policy(&name, &format!("acl = {access:?}"))).await;
        let token = root.token(create(linking(&[&name]), None)).await;
        let caller = root.with(&token);
        assert_eq!(*caller.read(TokenSelf(token.secret.clone())).await.unwrap().unwrap().0, token);
        assert_eq!(caller.read(PolicyList).await.is_ok(), reads);
        let mut seen = caller.read(TokenList).await.unwrap_or_default();
        seen.extend(caller.read(TokenGet(token.details.accessor)).await.unwrap_or_default());
        assert_eq!(seen.is_empty(), !reads);
        assert!(seen.iter().all(|token| (token.secret.0 != "<hidden>") == writes));
        for token in &seen {
            let is_guessable = token.description == "Master Token";
            assert_eq!(token.details.accessor.is_nil(), is_guessable && !writes);
        }
        assert_eq!(caller.read(AclList).await.is_ok(), writes);
        assert_eq!(caller.read(AclObjects).await.is_ok(), writes);
        let command = Command::Acl(Box::new(create(linking(&[]), None)));
        assert_eq!(caller.write(command).await.is_ok(), writes);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_changes_are_refused() {
    let (_server, root) = start(settings()).await;
    let existing = root.policy(policy("p", WRITE_A)).await;
    let token = root.token(create(linking(&["p"]), None)).await;
    let own = root.read(TokenSelf(TokenId("root".into()))).await.unwrap().unwrap().0;
    let with_secret = |secret: Text| AclOp::TokenCreate {
        token: Token { secret: TokenId(secret), ..Token::default() },
        ttl: None,
    };
    let update = |details| AclOp::TokenUpdate(Token { details, ..token.clone() });
    let management = AclPolicy { id: GLOBAL_MANAGEMENT_ID, ..policy("m", WRITE_A) };
    for (op, expected) in [
        (AclOp::PolicyCreate(policy("P", "")), "already exists"),
        (AclOp::PolicyCreate(policy("global-management", "")), "already exists"),
        (AclOp::PolicyCreate(policy("a b", "")), "invalid Name"),
        (AclOp::PolicyCreate(policy("q", "acls = \"deny\"")), "unknown keyword"),
        (AclOp::PolicyCreate(existing), "Cannot specify the ID"),
        (AclOp::PolicyUpdate(policy("q", "")), "ACL not found"),
        (AclOp::PolicyUpdate(management), "not permitted"),
        (AclOp::PolicyDelete(GLOBAL_MANAGEMENT_ID), "not permitted"),
        (create(linking(&["q"]), None), "No such ACL policy with name \"q\""),
        (create(own.details.clone(), None), "AccessorID is already in use"),
        (create(TokenDetails::with_accessor(Uuid::from_u128(3)), None), "reserved"),
        (create(linking(&[]), Some(Duration::MAX)), "9999"),
        (with_secret("guess".into()), "not a valid UUID"),
        (with_secret(token.secret.0.clone()), "SecretID is already in use"),
        (with_secret(own.details.accessor.to_string().into()), "SecretID is already in use"),
        (update(TokenDetails { is_local: true, ..token.details.clone() }), "toggle local"),
        (update(TokenDetails { expires_ms: Some(1), ..token.details.clone() }), "expiration time"),
        (AclOp::TokenDelete(ANONYMOUS_ACCESSOR), "anonymous token"),
        (AclOp::TokenDelete(own.details.accessor), "authorization token"),
        (AclOp::TokensExpire { is_local: false, now_ms: u64::MAX }, "internal to the leader"),
    ] {
        root.is_refused(op, expected).await;
    }
    let (_open, anyone) = start(Acl::default()).await;
    anyone.is_refused(create(linking(&[]), None), "ACL support disabled").await;
}

#[tokio::test(start_paused = true)]
async fn policies_end_the_rules_of_a_legacy_token() {
    let (_server, root) = start(settings()).await;
    let legacy = AclToken { id: "old".into(), rules: WRITE_A.into(), ..AclToken::default() };
    root.write(Command::AclSet(Box::new(legacy.clone()))).await.unwrap();
    let listed = root.read(TokenList).await.unwrap().pop().unwrap();
    let mut token = root.token(AclOp::TokenUpdate((*listed).clone())).await;
    let caller = root.with(&token);
    caller.write(set("ab", "")).await.unwrap();
    root.policy(policy("p", WRITE_A)).await;
    token.details.privileges = linking(&["p"]).privileges;
    assert_eq!(
        root.token(AclOp::TokenUpdate(token)).await.details.accessor,
        listed.details.accessor
    );
    caller.write(set("a", "")).await.unwrap();
    caller.write(set("ab", "")).await.unwrap_err();

    let shown = root.read(AclInfo { id: "old".into() }).await.unwrap().unwrap();
    assert!(shown.details.is_none() && root.read(AclList).await.unwrap().contains(&shown));
    let expiring = root.token(create(linking(&[]), Some(MINUTE))).await;
    let expiring = AclToken { id: expiring.secret.0, ..legacy.clone() };
    for token in [legacy, expiring, AclToken { id: Text::default(), ..(*shown).clone() }] {
        let error = root.write(Command::AclSet(Box::new(token))).await.unwrap_err();
        assert!(error.to_string().contains("non-legacy token"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_and_its_clone_expire_also_for_older_agents() {
    let (_server, root) = start(Acl { ttl: 2 * MINUTE, ..settings() }).await;
    root.policy(policy("p", WRITE_A)).await;
    let token = root.token(create(linking(&["p"]), Some(MINUTE))).await;
    let source = token.details.accessor;
    let clone = root.token(AclOp::TokenClone { source, token: Token::default() }).await;
    let options = OperateOptions { token: token.secret.0.clone(), ..OperateOptions::default() };
    let resolved = root.0.operate(operation::ResolveToken, options).await.unwrap();
    let ResolvedToken { grant, ttl, expires_in, .. } = *resolved;
    assert_eq!((grant, expires_in), (Grant::Rules(Policy::new([], Access::Deny)), None));
    assert!(ttl <= MINUTE);
    for (wait, is_valid) in [(59, true), (2, false)] {
        sleep(Duration::from_secs(wait)).await;
        for token in [&token, &clone] {
            assert_eq!(root.with(token).may_write("a").await, is_valid);
            assert_eq!(
                root.read(TokenGet(token.details.accessor)).await.unwrap().is_some(),
                is_valid
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bootstrap_works_once_and_again_with_the_reset_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acl-bootstrap-reset");
    let acl =
        Acl { master_token: String::new(), bootstrap_reset_file: Some(file.clone()), ..settings() };
    let (_server, anyone) = start(acl).await;
    let bootstrap = || AclOp::Bootstrap { token: Token::default(), checked_at: 0 };
    let attempt = || anyone.write(Command::Acl(Box::new(bootstrap())));
    let ((Ok(winner), Err(_)) | (Err(_), Ok(winner))) = tokio::join!(attempt(), attempt()) else {
        panic!("exactly one of two concurrent bootstraps must succeed");
    };
    let CommandResponse::Acl(AclWritten::Token(first)) = winner else { panic!("{winner:?}") };
    // A token with a policy of its own keeps the bootstrap closed, too.
    anyone.with(&first).policy(policy("admin", "acl = \"write\"")).await;
    let admin = anyone.with(&first).token(create(linking(&["admin"]), None)).await;
    anyone.with(&admin).apply(AclOp::TokenDelete(first.details.accessor)).await;
    let index = admin.create_index;
    anyone.is_refused(bootstrap(), &format!("no longer allowed (reset index: {index})")).await;
    std::fs::write(&file, format!("{index}\n")).unwrap();
    let second = anyone.token(bootstrap()).await;
    assert!(anyone.with(&second).may_write("a").await && !file.exists());
    std::fs::write(&file, index.to_string()).unwrap();
    anyone.is_refused(bootstrap(), "Invalid bootstrap reset index").await;
}

#[tokio::test(start_paused = true)]
async fn bootstrap_stays_closed_without_a_management_token() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acl-bootstrap-reset");
    let acl =
        Acl { master_token: String::new(), bootstrap_reset_file: Some(file.clone()), ..settings() };
    let (_server, anyone) = start(acl).await;
    let bootstrap = || AclOp::Bootstrap { token: Token::default(), checked_at: 0 };
    for _ in 0..2 {
        let first = anyone.token(bootstrap()).await;
        let brief = create(linking(&["global-management"]), Some(Duration::from_secs(61)));
        let brief = anyone.with(&first).token(brief).await;
        anyone.with(&brief).apply(AclOp::TokenDelete(first.details.accessor)).await;
        sleep(Duration::from_secs(75)).await;
        let refusal = anyone.write(Command::Acl(Box::new(bootstrap()))).await.unwrap_err();
        let refusal = refusal.to_string();
        let (_, index) = refusal.split_once("no longer allowed (reset index: ").unwrap();
        let index: u64 = index.trim_end_matches(')').parse().unwrap();
        assert!(index > brief.create_index, "the token has expired");
        std::fs::write(&file, index.to_string()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn recursive_reads_need_list_if_configured() {
    for enable_key_list_policy in [false, true] {
        let (_server, root) = start(Acl { enable_key_list_policy, ..settings() }).await;
        let rules = r#"key_prefix "" { policy = "read" } key_prefix "a" { policy = "list" }"#;
        root.policy(policy("p", rules)).await;
        let caller = root.with(&root.token(create(linking(&["p"]), None)).await);
        for (prefix, is_denied) in [("a/", false), ("b/", enable_key_list_policy)] {
            let (verb, key) = (KvVerb::GetTree, prefix.into());
            let tree = KvOp { verb, key, value: Default::default(), flags: 0 };
            let (ops, mixed) = (vec![tree.clone()], vec![TxnOp::Kv(tree)]);
            let errors = [
                caller.read(KvList { prefix: prefix.into() }).await.is_err(),
                caller.read(model::KvUsage { prefix: prefix.into(), limit: 9 }).await.is_err(),
                caller.read(TxnRead { ops: ops.clone() }).await.is_err(),
                caller.read(CatalogTxnRead { ops: mixed.clone() }).await.is_err(),
                caller.write(Command::Txn(ops)).await.is_err(),
                caller.write(Command::CatalogTxn(mixed)).await.is_err(),
            ];
            assert_eq!(errors, [is_denied; 6], "{prefix}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_tokens_of_consul_1_4_work_after_a_restore() {
    let (_server, root) = start(settings()).await;
    let options = RestoreOptions { token: "root".into(), ..RestoreOptions::default() };
    root.0.restore(options, stream(fixture("from-1.4.0.snap"))).await.unwrap();
    let mut rights = Vec::new();
    for token in root.read(TokenList).await.unwrap() {
        let keys = root.with(&token).read(KvList { prefix: Text::default() }).await.unwrap().len();
        rights.push(format!(
            "{} {keys} {}",
            token.description,
            root.with(&token).may_write("a").await
        ));
    }
    assert_eq!(
        rights,
        ["Master Token 3 true", "Anonymous Token 0 false", "a token 3 false", "legacy 3 false"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_comment_ends_at_a_line_end_of_unix_or_windows() {
    let (_server, root) = start(Acl { default_policy: DefaultPolicy::Allow, ..settings() }).await;
    for (name, comment) in [("p", "# c\n"), ("q", "// c\r\n"), ("r", "\u{feff}# c\r\n")] {
        let rules = [comment, r#"key "a" { policy = "deny" }"#].concat();
        root.policy(policy(name, &rules)).await;
        let linked = root.token(create(linking(&[name]), None)).await;
        let legacy = AclToken { id: name.into(), rules: rules.into(), ..AclToken::default() };
        root.write(Command::AclSet(Box::new(legacy))).await.unwrap();
        for caller in [root.with(&linked), Caller(root.0.clone(), name.into())] {
            assert!(caller.may_write("b").await && !caller.may_write("a").await, "{comment:?}");
        }
    }
    let plain = "acl = \"read\"\r";
    assert_eq!(root.policy(policy("plain", plain)).await.rules, plain);
}

#[tokio::test(start_paused = true)]
async fn new_rules_with_a_lone_carriage_return_are_refused() {
    let (_server, root) = start(settings()).await;
    for (rules, position) in [
        ("# c\rkey \"a\" { policy = \"deny\" }\r", "1:4"),
        ("key \"a\" { # c\rpolicy = \"deny\"\r}\r", "1:14"),
        ("operator = \"read\"\n# c\rkey \"a\" { policy = \"deny\" }\n", "2:4"),
    ] {
        let expected = format!("At {position}: a line ends in a carriage return");
        root.is_refused(AclOp::PolicyCreate(policy("p", rules)), &expected).await;
        let legacy = AclToken { rules: rules.into(), ..AclToken::default() };
        let error = root.write(Command::AclSet(Box::new(legacy))).await.unwrap_err().to_string();
        assert!(error.contains(&expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_of_acls_reads_every_query_that_it_lists() {
    let (_server, root) = start(settings()).await;
    let service = model::QueryService { service: "web".into(), ..Default::default() };
    let query = model::PreparedQuery { name: "q".into(), service, ..Default::default() };
    root.write(Command::QuerySet(Box::new(model::QuerySet { query, create: true }))).await.unwrap();
    root.policy(policy("admin", "acl = \"write\"")).await;
    let admin = root.with(&root.token(create(linking(&["admin"]), None)).await);
    let listed = admin.read(model::QueryList).await.unwrap();
    let found = admin.read(model::QueryGet { id: listed[0].id }).await.unwrap();
    assert_eq!(found.unwrap().name, *"q");
}
