package barrier

import (
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/internal/callsign"
)

// Verify checks the signature of a call from the coordinator. It returns an error unless r was signed recently with
// secret, which the coordinator reads from its http.secret-file. body is the request body, which the caller has already
// read. If Verify fails, respond with 401, and the coordinator will retry the call.
//
// The coordinator signs the confirm and cancel calls of branches that were enlisted
// over HTTP, that is, registered with their URLs through its HTTP API. Calls from
// package remote have no signature.
func Verify(r *http.Request, body []byte, secret string) error {
	return callsign.Verify(r, body, time.Now(), secret)
}

// VerifyTarget is like [Verify], for a service behind a proxy that rewrites paths. target is the path and query of the
// URL that was enlisted, such as "/stock" + r.RequestURI if the proxy strips /stock. Do not take target from a header:
// an attacker who sets that header could replay a call that was meant for another endpoint.
func VerifyTarget(r *http.Request, body []byte, secret, target string) error {
	enlisted := *r
	enlisted.RequestURI = target
	return Verify(&enlisted, body, secret)
}
