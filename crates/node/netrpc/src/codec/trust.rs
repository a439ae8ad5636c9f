//! The certificates of `auto_encrypt`: `AutoEncrypt.Sign`, and the methods of `ConnectCA` that renew them.

use hashicorp::records;
use model::Text;
use rpc::Meta;

use super::{Time, WriteRequest};

records! {
    /// The request of `AutoEncrypt.Sign` and `ConnectCA.Sign`, in PEM.
    SignRequest {
        csr: Text = "CSR",
        ..options: WriteRequest,
    }

    /// The response of `ConnectCA.Sign`. An agent takes a certificate only if its index is above that of the last.
    IssuedCert {
        serial: String = "SerialNumber",
        chain: String = "CertPEM",
        agent: String = "Agent",
        agent_uri: String = "AgentURI",
        valid_after: Time = "ValidAfter",
        valid_before: Time = "ValidBefore",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// The response of `ConnectCA.Roots`.
    Roots {
        active_id: String = "ActiveRootID",
        trust_domain: String = "TrustDomain",
        roots: Vec<Root> = "Roots",
        ..meta: Meta,
    }

    /// A root. An agent renews its certificate if the key of the active root has not signed it.
    Root {
        id: String = "ID",
        name: String = "Name",
        certificate: String = "RootCert",
        key_id: String = "SigningKeyID",
        not_before: Time = "NotBefore",
        not_after: Time = "NotAfter",
        active: bool = "Active",
    }

    /// The response of `AutoEncrypt.Sign`.
    SignedResponse {
        issued: IssuedCert = "IssuedCert",
        roots: Roots = "ConnectCARoots",
        manual_roots: Vec<String> = "ManualCARoots",
        verify_server_hostname: bool = "VerifyServerHostname",
    }
}
