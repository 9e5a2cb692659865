package client

import (
	"context"
	"net"
)

// Through returns a Config whose client connects to its nodes with dial instead of TCP.
func Through(cfg Config, dial func(ctx context.Context, address string) (net.Conn, error)) Config {
	cfg.dial = dial
	return cfg
}
