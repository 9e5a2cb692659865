package credentials

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

// ErrNoCertificate refuses a node that presents no certificate.
var ErrNoCertificate = errors.New("this server wants TLS with a certificate from other nodes: set tls.cert-file, tls.key-file and tls.ca-file on all of them")

// CheckNode reports why the owner of a certificate is no node of the cluster, or nil. The certificate was verified
// already and may be nil, hosts are those at which the nodes reach each other. A node presents the certificate of its
// own port, which has that host: otherwise no other node would connect to it. An application's certificate must
// therefore not have it.
func CheckNode(presented *x509.Certificate, hosts []string) error {
	if presented == nil {
		return ErrNoCertificate
	}
	for _, host := range hosts {
		if presented.VerifyHostname(host) == nil {
			return nil
		}
	}
	return fmt.Errorf("the certificate of %s is not a node's: it is valid for none of the hosts at which the nodes reach each other (%s); issue each node one with its own",
		nameOf(presented), strings.Join(hosts, ", "))
}

// nameOf tells people whose certificate it is.
func nameOf(c *x509.Certificate) string {
	switch {
	case c.Subject.CommonName != "":
		return fmt.Sprintf("%q", c.Subject.CommonName)
	case len(c.DNSNames) > 0:
		return fmt.Sprintf("%q", c.DNSNames[0])
	case len(c.URIs) > 0:
		return fmt.Sprintf("%q", c.URIs[0].String())
	}
	return fmt.Sprintf("serial number %s", c.SerialNumber)
}
