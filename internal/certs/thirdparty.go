package certs

import "strings"

// Other describes a third-party server, such as a database, for error messages: its name and its TLS settings.
type Other struct {
	Name string
	// Encrypt explains how to turn TLS on, as in "set store.redis.tls". It is empty if the server's own error already
	// says that TLS is required.
	Encrypt string
	// Authorities is the name of the setting for the server's CA certificates. Own is the name of the setting for the
	// client certificate.
	Authorities, Own string
}

// Remedy returns advice for a connection that failed because of TLS or its absence, or "" if err does not look like
// such a failure. It matches the error's text, because client libraries for these servers often keep only the text.
func (o Other) Remedy(err error) string {
	text := err.Error()
	has := func(parts ...string) bool {
		for _, part := range parts {
			if strings.Contains(text, part) {
				return true
			}
		}
		return false
	}
	switch {
	case has("certificate signed by unknown authority"):
		return "name the authority that issued the certificate of " + o.Name + " in " + o.Authorities
	case has("certificate has expired or is not yet valid"):
		return "renew the certificate of " + o.Name + ", or correct the clock of this machine"
	case has("certificate is valid for", "cannot validate certificate for", "certificate is not valid for any names", "legacy Common Name"):
		return "connect by a name in the certificate of " + o.Name + ", or issue one with this name"
	case has("remote error: tls:"):
		return o.Name + " refuses the connection: set " + o.Own + " to a valid certificate of an authority that it knows"
	case has("first record does not look like a TLS handshake", "server gave HTTP response to HTTPS client"):
		return o.Name + " does not speak TLS at this address: name its port for TLS, or connect without TLS"
	case has("sent an HTTP request to an HTTPS server", "combination of host and port requires TLS") && o.Encrypt != "":
		return o.Name + " speaks only TLS at this address: " + o.Encrypt
	case has("EOF", "connection reset by peer", "broken pipe", "http2: client conn could not be established",
		"forcibly closed by the remote host", "established connection was aborted" /* Windows */) && o.Encrypt != "":
		// with TLS 1.3, the server's alert may arrive too late to be read
		return o.Name + " closed the connection: if it speaks only TLS there, " + o.Encrypt +
			"; if it speaks none, connect without TLS; if it wants a certificate, set " + o.Own
	}
	return ""
}

// Explain adds the remedy to an error, if there is one.
func (o Other) Explain(err error) error {
	if err == nil {
		return nil
	}
	if remedy := o.Remedy(err); remedy != "" {
		return &Error{problem: err.Error(), Remedy: remedy, cause: err}
	}
	return err
}
