package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/neterr"
)

// Error describes why a TLS connection failed, and how to fix it. Retrying does not help until the remedy has been
// applied.
type Error struct {
	// problem describes the failure, and forms the start of the error's message.
	problem string
	// Remedy is the advice, which forms the end of the error's message.
	Remedy string
	cause  error
}

func (e *Error) Error() string { return e.problem + "; " + e.Remedy }

func (e *Error) Unwrap() error { return e.cause }

// connection is a TLS connection that applies Explain to its read and write errors. With TLS 1.3 the server checks the
// client's certificate after the client has completed its handshake, so a rejection shows up only in a later read or
// write.
type connection struct{ *tls.Conn }

func (c connection) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return n, Explain(err)
}

func (c connection) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, Explain(err)
}

// Dial opens a TLS connection. Errors of the handshake and of later reads and writes include a remedy, if one is known.
func Dial(ctx context.Context, dialer *net.Dialer, config *tls.Config, network, address string) (net.Conn, error) {
	nc, err := (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, network, address)
	switch {
	case errors.Is(err, io.EOF), neterr.Broken(err): // in the middle of the handshake
		return nil, fmt.Errorf("%w; perhaps the server does not speak TLS: set its tls.cert-file and tls.key-file, or connect without TLS", err)
	case err != nil:
		return nil, Explain(err)
	}
	return connection{nc.(*tls.Conn)}, nil
}

// Explain adds a remedy to a client-side TLS error, if one is known. Other errors are returned unchanged.
func Explain(err error) error {
	if err == nil {
		return nil
	}
	var (
		explained *Error
		header    tls.RecordHeaderError
		unknown   x509.UnknownAuthorityError
		hostname  x509.HostnameError
		invalid   x509.CertificateInvalidError
	)
	remedy := ""
	switch {
	case errors.As(err, &explained):
		return err
	case errors.As(err, &header):
		remedy = "the server does not speak TLS: set its tls.cert-file and tls.key-file, or connect without TLS"
	case errors.As(err, &unknown):
		remedy = "name the authority that issued the server's certificate (--tls-ca-file, tls.ca-file, or RootCAs of client.Config.TLS)"
	case errors.As(err, &hostname):
		remedy = "connect by a name in the server's certificate, or issue one with this name"
	case errors.As(err, &invalid):
		return invalidCertificate("the server's certificate", err, invalid)
	case isAlert(err, "certificate required"):
		remedy = "the server admits only clients with a certificate: present one that an authority in the server's tls.ca-file issued"
	case isAlert(err, "unknown certificate authority"):
		remedy = "the server does not know the authority of this client's certificate: present one that an authority in the server's tls.ca-file issued"
	case isAlert(err, "expired certificate"):
		remedy = "renew this client's certificate, or correct the clock of the server's machine"
	case isAlert(err, "certificate"): // bad, unsupported, revoked or unknown
		remedy = "the server does not accept this client's certificate; the server's log says why"
	default:
		return err
	}
	return &Error{problem: err.Error(), Remedy: remedy, cause: err}
}

// ExplainClient is like [Explain], but for the error that a server gets from a client's handshake.
func ExplainClient(err error) error {
	var (
		unknown x509.UnknownAuthorityError
		invalid x509.CertificateInvalidError
	)
	remedy := ""
	switch {
	case errors.As(err, &unknown):
		remedy = "issue the client a certificate of an authority in tls.ca-file, or add its authority there"
	case errors.As(err, &invalid):
		return invalidCertificate("the client's certificate", err, invalid)
	case strings.Contains(err.Error(), "client didn't provide a certificate"): // package tls has no type for it
		remedy = "tls.client-certificates demands one: give the client a certificate of an authority in tls.ca-file"
	case isAlert(err, "certificate"):
		remedy = "the client does not accept this server's certificate: check that the client knows its authority, " +
			"that it has the name by which the client connects, and that it is valid by the client's clock"
	default:
		return err
	}
	return &Error{problem: err.Error(), Remedy: remedy, cause: err}
}

// invalidCertificate explains why a certificate is invalid. subject names the certificate, as in "the server's
// certificate". The message omits the current time, so that repetitions of the error can be recognized.
func invalidCertificate(subject string, err error, invalid x509.CertificateInvalidError) error {
	switch {
	case invalid.Reason == x509.Expired && invalid.Cert != nil:
		if problem, remedy := validityProblem(invalid.Cert, time.Now()); problem != "" {
			return &Error{problem: subject + " " + problem, Remedy: remedy, cause: err}
		}
	case invalid.Reason == x509.IncompatibleUsage:
		remedy := "issue " + subject + " for the extended key usages serverAuth (servers) and clientAuth (clients, and nodes of a cluster)"
		return &Error{problem: err.Error(), Remedy: remedy, cause: err}
	}
	return err
}

// validityProblem returns the reason why c is not valid at the given time, and the remedy. Both are empty if c is
// valid.
func validityProblem(c *x509.Certificate, now time.Time) (problem, remedy string) {
	switch {
	case now.Before(c.NotBefore):
		return "is not valid before " + c.NotBefore.UTC().Format(time.RFC3339), "correct the clock of this machine, or issue another certificate"
	case now.After(c.NotAfter):
		return "expired at " + c.NotAfter.UTC().Format(time.RFC3339), "renew it, or correct the clock of this machine"
	}
	return "", ""
}

// isAlert reports whether the peer closed the connection with a TLS alert whose description contains words. It matches
// text because package tls exports no type for alerts outside of QUIC.
func isAlert(err error, words string) bool {
	var remote *net.OpError
	return errors.As(err, &remote) && remote.Op == "remote error" && strings.Contains(remote.Err.Error(), words)
}
