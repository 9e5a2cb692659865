package credentials

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"strconv"
	"strings"
	"time"
)

// A Java transaction manager that has an accessKey and a secretKey signs its group, its IP address and the current time
// (see org.apache.seata.core.rpc.netty.TmNettyRemotingClient).
//
// The server verifies the signature with the connection's address, which prevents a replay from another machine. It
// trusts the address that the client claims only if the connection comes through a proxy.

// clockTolerance is the maximum difference between the client's clock and the server's clock. A signature that was
// captured on the network stays valid for the same time.
const clockTolerance = 5 * time.Minute

// verifySignature returns nil if the proof was signed with one of the program's keys, and otherwise an error with the reason.
func (program *Program) verifySignature(p Proof) error {
	fields := make(map[string]string)
	for line := range strings.SplitSeq(p.Signature, "\n") {
		name, value, _ := strings.Cut(line, "=")
		fields[name] = value
	}
	access := fields["ak"]
	if access == "" || access == "null" { // Java sends "null" if it has no key
		return errNoCredentials
	}
	secret, known := program.Keys[access]
	if !known {
		return fmt.Errorf("its accessKey %q is not among those in the server's credentials-file", access)
	}
	millis, err := strconv.ParseInt(fields["timestamp"], 10, 64)
	if err != nil {
		return errors.New("its signature has no time")
	}
	signedTime := time.UnixMilli(millis)
	if skew := p.At.Sub(signedTime).Abs(); skew > clockTolerance {
		return fmt.Errorf("its clock differs from the server's by %v, and at most %v are allowed: correct the clock that is wrong", skew.Round(time.Second), clockTolerance)
	}
	sign, known := signers[fields["authVersion"]]
	if !known {
		return fmt.Errorf("its signature is of version %q, which this server does not know", fields["authVersion"])
	}
	addresses := p.Addresses
	if p.Proxied {
		addresses = append([]string{fields["ip"]}, addresses...)
	}
	for _, address := range addresses {
		text := p.Group + "," + address + "," + fields["timestamp"]
		if hmac.Equal([]byte(sign(text, secret, signedTime)), []byte(fields["digest"])) {
			return nil
		}
	}
	return fmt.Errorf("its secretKey is not that of the accessKey %q, or the server sees it at another address than its own (%s)", access, strings.Join(p.Addresses, ", "))
}

// signers maps each version of Seata's signature algorithm to its implementation.
var signers = map[string]func(text, secret string, at time.Time) string{
	// This is Alibaba Cloud's V4 scheme, which Seata uses with these fixed strings.
	// The key is derived from the secret and the date by a chain of HMACs.
	"V4": func(text, secret string, at time.Time) string {
		key := []byte("aliyun_v4" + secret)
		for _, part := range []string{at.UTC().Format("20060102"), "cn-beijing", "seata", "aliyun_v4_request"} {
			key = mac(sha256.New, key, part)
		}
		return base64.StdEncoding.EncodeToString(mac(sha256.New, key, text))
	},
}

func mac(newHash func() hash.Hash, key []byte, text string) []byte {
	m := hmac.New(newHash, key)
	m.Write([]byte(text))
	return m.Sum(nil)
}
