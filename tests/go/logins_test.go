package suite

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// signedJWT returns a JWT for a job of this repository (RFC 7519, with the algorithm of RFC 8037).
func signedJWT(key ed25519.PrivateKey, repository string) string {
	encode := base64.RawURLEncoding.EncodeToString
	claims := fmt.Sprintf(`{"sub":"job","aud":"consul","repository":%q,"iat":%d,"exp":%d}`,
		repository, time.Now().Unix(), time.Now().Add(time.Hour).Unix())
	signed := encode([]byte(`{"alg":"EdDSA","typ":"JWT"}`)) + "." + encode([]byte(claims))
	return signed + "." + encode(ed25519.Sign(key, []byte(signed)))
}

// newAuthMethod lets the jobs of acme/shop write below shop/. It returns the issuer's key.
func newAuthMethod(t *testing.T, name string) ed25519.PrivateKey {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	encoded, err := x509.MarshalPKIXPublicKey(public)
	must(t, err)
	acl := near.client(t, managementToken).ACL()
	method, _, err := acl.AuthMethodCreate(&api.ACLAuthMethod{
		Name: name, Type: "jwt", MaxTokenTTL: time.Hour,
		Config: map[string]any{
			"JWTValidationPubKeys": []string{string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: encoded}))},
			"JWTSupportedAlgs":     []string{"EdDSA"},
			"BoundAudiences":       []string{"consul"},
			"ClaimMappings":        map[string]string{"repository": "repository"},
		},
	}, nil)
	must(t, err)
	equal(t, "life of its tokens", method.MaxTokenTTL, time.Hour)
	_, _, err = acl.BindingRuleCreate(&api.ACLBindingRule{
		AuthMethod: name, Selector: `value.repository == "acme/shop"`,
		BindType: api.BindingRuleBindTypePolicy, BindName: newPolicy(t, `key_prefix "shop/" { policy = "write" }`),
	}, nil)
	must(t, err)
	return private
}

func TestLoginGivesATokenUntilTheLogout(t *testing.T) {
	t.Parallel()
	key := newAuthMethod(t, "jobs")
	token, _, err := far.client(t, "").ACL().Login(&api.ACLLoginParams{AuthMethod: "jobs", BearerToken: signedJWT(key, "acme/shop")}, nil)
	must(t, err)
	equal(t, "auth method", token.AuthMethod, "jobs")
	equal(t, "life", token.ExpirationTime.Sub(token.CreateTime).Round(time.Minute), time.Hour)

	job := far.client(t, token.SecretID)
	self, _, err := job.ACL().TokenReadSelf(nil)
	must(t, err)
	equal(t, "accessor", self.AccessorID, token.AccessorID)
	put(t, job, "shop/version", "7")
	_, err = job.KV().Put(&api.KVPair{Key: "bank/version"}, nil)
	refused(t, err, 403, "Permission denied")

	_, err = job.ACL().Logout(nil)
	must(t, err)
	_, err = job.KV().Put(&api.KVPair{Key: "shop/version"}, nil)
	refused(t, err, 403, "ACL not found")
}

func TestLoginRefusesOtherJobsAndIssuers(t *testing.T) {
	t.Parallel()
	key := newAuthMethod(t, "strict")
	_, otherKey, err := ed25519.GenerateKey(nil)
	must(t, err)
	acl := near.client(t, "").ACL()
	_, _, err = acl.Login(&api.ACLLoginParams{AuthMethod: "strict", BearerToken: signedJWT(key, "acme/other")}, nil)
	refused(t, err, 403, "Permission denied")
	_, _, err = acl.Login(&api.ACLLoginParams{AuthMethod: "strict", BearerToken: signedJWT(otherKey, "acme/shop")}, nil)
	refused(t, err, 500, "the bearer token is rejected")
}
