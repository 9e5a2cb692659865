package barrier

import (
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/internal/callsign"
)

// Verify returns an error unless r, whose body has been read, is a recent call of a coordinator that has the secret
// in its http.secret-file. The coordinator signs the confirm and cancel of branches that are enlisted over HTTP; the
// calls of package remote have no signature. Answer an error with 401, and the call is retried.
func Verify(r *http.Request, body []byte, secret string) error {
	return callsign.Verify(r, body, time.Now(), secret)
}

// VerifyTarget is [Verify] behind a proxy that rewrites paths. target is the path and query as they were enlisted, such
// as "/stock" + r.RequestURI if the proxy strips /stock. Do not take it from a header: whoever sets that could replay a
// call that was meant for another endpoint.
func VerifyTarget(r *http.Request, body []byte, secret, target string) error {
	enlisted := *r
	enlisted.RequestURI = target
	return Verify(&enlisted, body, secret)
}
