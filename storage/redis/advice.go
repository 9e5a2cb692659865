package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/storage"
)

// advice lists remedies for errors that keep the store from opening. An entry applies if the error message contains its
// text.
var advice = []struct{ text, remedy string }{
	{"NOPERM", "let this user do what the store needs: ACL SETUSER … ~* +@all -@dangerous +info +config|get +keys"},
	{"DB index is out of range", "Redis has fewer databases: check store.redis.database"},
	{errNotPrimary.Error(), "name the primary, or let the server find it: store.redis.mode sentinel or cluster"},
	{"invalid reply", "the server at that address is not Redis: check host and port"},
	{"cluster support disabled", "this Redis is in no cluster: set store.redis.mode to single"},
	{"bad lua script for redis cluster", "a proxy may spread the store's keys over shards: on Alibaba Cloud use a standard instance, " +
		"or a cluster's direct connection with store.redis.mode cluster"},
	{"MOVED", "this Redis is in a cluster: set store.redis.mode to cluster"},
}

// tlsSettings names the TLS settings for Redis, for use in advice about TLS errors.
var tlsSettings = certs.Other{Name: "Redis", Encrypt: "set store.redis.tls", Authorities: "store.redis.ca-file", Own: "store.redis.cert-file"}

// withRemedy appends a remedy to err, if one is known.
func withRemedy(err error) error {
	if err == nil {
		return nil
	}
	for _, refusal := range []string{"NOAUTH", "WRONGPASS"} {
		if strings.Contains(err.Error(), refusal) {
			return fmt.Errorf("%w: %w: set store.redis.password-file, and store.redis.user where Redis has users", err, storage.ErrLogin)
		}
	}
	for _, a := range advice {
		if strings.Contains(err.Error(), a.text) {
			return fmt.Errorf("%w: %s", err, a.remedy)
		}
	}
	if remedy := tlsSettings.Remedy(err); remedy != "" {
		return fmt.Errorf("%w: %s", err, remedy)
	}
	var dial *net.OpError
	if errors.As(err, &dial) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: check that Redis runs there, and its host and port", err)
	}
	return err
}
