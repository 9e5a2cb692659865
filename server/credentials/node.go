package credentials

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

// ErrNoCertificate is returned by CheckNode if the peer has presented no certificate.
var ErrNoCertificate = errors.New("this server wants TLS with a certificate from other nodes: set tls.cert-file, tls.key-file and tls.ca-file on all of them")

// CheckNode returns an error unless the certificate belongs to a node of the cluster. presented is nil if the peer has
// no certificate; otherwise the caller must have verified its chain. hosts are the hosts at which the nodes reach each
// other.
//
// A certificate belongs to a node if it is valid for one of these hosts. That works because a node presents the server
// certificate of its port, which must be valid for its host, or no other node would connect to it. An application's
// certificate must therefore never be valid for a node's host.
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

// nameOf returns a readable name of a certificate's owner, for error messages.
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
