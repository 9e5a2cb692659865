package config

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// TLS holds the encryption settings for the server's port and for its connections to other nodes.
type TLS struct {
	// CertFile and KeyFile are the server's certificate and private key, in PEM. If they are empty, TLS is disabled.
	CertFile, KeyFile string
	// CAFile contains the CA certificates for verifying clients and other nodes. If it is empty, other nodes are
	// verified against the system's CAs, and client certificates cannot be used.
	CAFile string
	// ClientCertificates requires every TLS client to present a certificate.
	ClientCertificates bool
	// PlainFrom is a comma-separated list of the addresses and networks from which clients may use Seata's protocol
	// without TLS.
	PlainFrom string
}

// On reports whether TLS is enabled.
func (t *TLS) On() bool { return t.CertFile != "" }

// Plain parses PlainFrom. A single address becomes a prefix that contains only that address.
func (t *TLS) Plain() ([]netip.Prefix, error) {
	var all []netip.Prefix
	for part := range strings.SplitSeq(t.PlainFrom, ",") {
		part = strings.TrimSpace(part)
		if part == "" {
			continue
		}
		if ip, err := netip.ParseAddr(part); err == nil {
			all = append(all, netip.PrefixFrom(ip, ip.BitLen()))
			continue
		}
		network, err := netip.ParsePrefix(part)
		if err != nil {
			return nil, fmt.Errorf("tls.plain-from: %q: want addresses or networks such as 10.1.2.3 or 10.1.0.0/16", part)
		}
		all = append(all, network.Masked())
	}
	return all, nil
}

func (c *Config) validateTLS() error {
	t := &c.TLS
	_, err := t.Plain()
	switch {
	case (t.CertFile == "") != (t.KeyFile == ""):
		return errors.New("tls.cert-file and tls.key-file belong together: set both, or neither")
	case !t.On() && (t.CAFile != "" || t.ClientCertificates):
		return errors.New("tls.cert-file is missing: without a certificate of its own the server speaks no TLS; qiao cert makes one")
	case t.ClientCertificates && t.CAFile == "":
		return errors.New("tls.ca-file is missing: it holds the certificate authorities that verify client certificates")
	}
	return errors.Join(err, c.validateCredentials())
}

// validateCredentials rejects a cluster that authenticates applications but not nodes. Tokens would protect nothing
// there, because a program without a token could pose as a node.
func (c *Config) validateCredentials() error {
	if c.CredentialsFile != "" && c.Cluster.Nodes != "" && c.TLS.CAFile == "" {
		return errors.New("credentials-file needs tls.ca-file in a cluster: otherwise a program without credentials could pose as a node")
	}
	return nil
}
