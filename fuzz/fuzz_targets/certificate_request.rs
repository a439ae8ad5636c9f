//! An agent's request for a certificate, and the roots that a server claims.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (body, signature) = (model::Secret(bytes.into()), bytes.into());
    let signed = model::trust::SignedApplication { body, signature };
    if let Ok(application) = authority::application::decode(&signed) {
        let _ = authority::application::verify(&signed, &application);
    }
    if let Ok(roots) = wire::compact::from_slice::<model::trust::Roots>(bytes) {
        let known = Vec::from_iter(roots.all.first().map(|it| authority::hash(&it.certificate)));
        let _ = authority::roots::verify_server(&[bytes.into()], &roots, &known, "a", (0, false));
    }
});
