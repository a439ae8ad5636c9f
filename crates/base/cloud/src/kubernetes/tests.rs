use std::fs;

use super::yaml::YamlError;
use super::*;

/// A kubeconfig file as kubectl writes it, with these fields of the user.
fn kubeconfig(server: &str, user: &str) -> String {
    format!(
        "apiVersion: v1
clusters:
- cluster:
    server: {server}
  name: main
contexts:
- context: {{cluster: main, user: me}}
  name: here
current-context: here
preferences: {{}}
users:
- name: me
  user:
    {user}
"
    )
}

/// Opens the files `a` and `b` through `KUBECONFIG`, and returns the URL and the authorization of a request.
async fn request(a: &str, b: &str) -> Result<String, Error> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("a", a), ("b", b), ("token", "from-file\n")] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let list = format!("{0}/missing:{0}/a:{0}/b", dir.path().display());
    let variables = Variables::from([("KUBECONFIG", &list[..])]);
    let server = ApiServer::open(None, dir.path(), &variables).await?;
    assert!(!format!("{server:?}").replace("<hidden>", "").contains("hidden"));
    let request = server.get("/api").build().unwrap();
    let authorization = request.headers().get("authorization").map(|it| it.to_str().unwrap());
    Ok(format!("{} {}", request.url(), authorization.unwrap_or("-")))
}

#[tokio::test]
async fn each_kind_of_user_is_authenticated() {
    let exec = r#"exec:
      apiVersion: client.authentication.k8s.io/v1
      command: sh
      env: [{name: NAME, value: plugin}]
      args:
      - -c
      - |
        case $KUBERNETES_EXEC_INFO in *ExecCredential*) echo "{\"status\": {\"token\": \"$NAME\"}}";; esac"#;
    for (user, expected) in [
        ("token: hidden", "Bearer hidden"),
        ("tokenFile: token", "Bearer from-file"),
        ("{username: a, password: 1}", "Basic YTox"),
        (exec, "Bearer plugin"),
        ("{}", "-"),
    ] {
        let found = request(&kubeconfig("http://127.0.0.1:1/k8s/", user), "").await;
        assert_eq!(found, Ok(format!("http://127.0.0.1:1/k8s/api {expected}")));
    }
}

#[tokio::test]
async fn credentials_do_not_cross_a_network_in_plain_text() {
    let found = request(&kubeconfig("http://192.0.2.1", "token: hidden"), "").await;
    assert_eq!(found.unwrap(), "http://192.0.2.1/api -");
}

#[tokio::test]
async fn the_first_file_with_an_entry_wins() {
    let first = r#"{"users": [{"name": "me", "user": {"token": "first"}}]}"#;
    let found = request(first, &kubeconfig("http://localhost", "token: second")).await;
    assert_eq!(found.unwrap(), "http://localhost/api Bearer first");
}

#[tokio::test]
async fn errors_name_the_cause_and_no_secret() {
    let user = |fields| kubeconfig("http://localhost", fields);
    for (text, expected) in [
        (String::new(), "a: current-context is not set), and this is no pod"),
        ("current-context: x".to_owned(), "there is no context \"x\""),
        (user("token: [hidden"), "a: invalid YAML in line"),
        (user("token: {hidden: hidden}"), "or a value of the wrong type"),
        (user("as: hidden"), "as is not supported"),
        (user("token: hidden token"), "has invalid characters"),
        (user("tokenFile: none"), "none: No such file"),
        (user("client-key-data: aGlkZGVu"), "must be set together"),
        (user("client-key-data: hidden!"), "client-key-data is not PEM in Base64"),
        (user("auth-provider: {name: oidc}"), "auth-provider is not supported"),
        (user("exec: {apiVersion: v, command: echo, args: [hidden]}"), "echo printed neither"),
    ] {
        let error = request(&text, "").await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    }
}

#[test]
fn a_pod_uses_its_service_account() {
    let dir = tempfile::tempdir().unwrap();
    let variables =
        Variables::from([("KUBERNETES_SERVICE_HOST", "::1"), ("KUBERNETES_SERVICE_PORT", "443")]);
    let error = in_cluster(dir.path(), &variables).unwrap_err().to_string();
    assert!(error.starts_with("the pod has no service account"), "{error}");
    fs::write(dir.path().join("token"), "t\n").unwrap();
    fs::write(dir.path().join("ca.crt"), "pem").unwrap();
    let (cluster, user) = in_cluster(dir.path(), &variables).unwrap();
    assert_eq!((&cluster.server[..], user.token), ("https://[::1]:443", Some(Secret::new("t"))));
}

#[test]
fn a_password_keeps_its_spelling_in_each_form_of_yaml() {
    for (text, expected) in [
        ("users: [{user: {password: 007}}]", Some("007")),
        ("users: [{user: {password: 1.10}}]", Some("1.10")),
        ("users: [{user: {password: no}}]", Some("no")),
        ("users: [{user: {password: 'null'}}]", Some("null")),
        ("users: [{user: {password: ~}}]", None),
        ("users:\r\n- user:\r\n    password: a\r\n", Some("a")),
        ("users: [{user: {password: a, password: b}}]", Some("b")),
        ("x: &x {password: a}\nusers: [{user: {<<: *x}}]", Some("a")),
        ("x: &x {password: a}\nusers: [{user: {password: b, <<: [*x]}}]", Some("b")),
        ("x: [.inf, !tag 1, {1: 2, 1: 3}]\nusers: [{user: {password: a}}]", Some("a")),
        ("users: [{user: {password: a}}]\n---\nusers: 1", Some("a")),
        ("users: [{user: {password: ''}}]", None),
        ("clusters: null\nusers: [{user: null}]", None),
        ("users: [{user: {exec: {args: null, env: null}, as: null, password: a}}]", Some("a")),
    ] {
        let document = yaml::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(document.users[0].user.password.get(), expected, "{text}");
    }
}

#[test]
fn aliases_and_nesting_are_bounded() {
    let level = |n: usize| format!("- &a{} [{}]\n", n + 1, format!("*a{n},").repeat(9));
    let many_values = format!("x:\n- &a0 x\n{}", (0..12).map(level).collect::<String>());
    let long_texts = format!(
        "x: &x {}\nusers: [{{user: {{exec: {{args: [{}]}}}}}}]",
        "a".repeat(10_000),
        "*x,".repeat(1000)
    );
    let deep = format!("x:\n{}", "- ".repeat(100));
    assert_eq!(yaml::parse(&many_values).err(), Some(YamlError::TooLarge));
    assert_eq!(yaml::parse(&long_texts).err(), Some(YamlError::TooLarge));
    assert_eq!(yaml::parse(&deep).err(), Some(YamlError::TooDeep));

    let shared = format!("x: &x {{user: me}}\ncontexts:\n{}", "- context: *x\n".repeat(500));
    assert_eq!(yaml::parse(&shared).unwrap().contexts.len(), 500);
}
