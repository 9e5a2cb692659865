// Package callsign signs and verifies the coordinator's calls to participants over HTTP. docs/http.md defines the
// signature for other languages.
package callsign

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	headerTimestamp = "Qiao-Timestamp"
	headerSignature = "Qiao-Signature"
	maxClockSkew    = 5 * time.Minute
)

// Sign adds a timestamp to r, and one signature for each secret. The request's Qiao headers must already be set,
// because they are signed too.
func Sign(r *http.Request, body []byte, now time.Time, secrets ...string) {
	r.Header.Set(headerTimestamp, strconv.FormatInt(now.Unix(), 10))
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		signatures[i] = signature(r, body, secret)
	}
	r.Header.Set(headerSignature, strings.Join(signatures, " "))
}

// Verify returns an error unless the request was signed with the secret within five minutes of now.
func Verify(r *http.Request, body []byte, now time.Time, secret string) error {
	seconds, err := strconv.ParseInt(r.Header.Get(headerTimestamp), 10, 64)
	if err != nil || now.Sub(time.Unix(seconds, 0)).Abs() > maxClockSkew {
		return errors.New("the header Qiao-Timestamp is missing, or more than five minutes off: compare the clocks")
	}
	want := []byte(signature(r, body, secret))
	for given := range strings.FieldsSeq(r.Header.Get(headerSignature)) {
		if secret != "" && hmac.Equal([]byte(given), want) {
			return nil
		}
	}
	return fmt.Errorf("the header Qiao-Signature does not match: use a secret of the coordinator's http.secret-file; "+
		"if a proxy rewrites paths, give barrier.VerifyTarget the enlisted one instead of %.100q", target(r))
}

// signature returns the HMAC-SHA256 of the Qiao headers and the target, each followed by a newline, and then the body.
func signature(r *http.Request, body []byte, secret string) string {
	text := make([]byte, 0, 256)
	for _, name := range [...]string{headerTimestamp, "Qiao-Xid", "Qiao-Branch", "Qiao-Op", "Qiao-Action"} {
		text = append(text, r.Header.Get(name)...)
		text = append(text, '\n')
	}
	text = append(text, target(r)...)
	text = append(text, '\n')

	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(text)
	mac.Write(body)
	return "v1=" + hex.EncodeToString(mac.Sum(nil))
}

// target returns the path and query that the signature covers.
func target(r *http.Request) string {
	if r.RequestURI != "" { // on a server: the URI as received, even if a router has stripped a prefix
		return r.RequestURI
	}
	return r.URL.RequestURI()
}
