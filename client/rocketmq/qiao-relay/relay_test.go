package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/rocketmq/internal/tunnel"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

func TestPhaseTwoThroughABrokerThatSeesNoSecret(t *testing.T) {
	const token = "a-token-that-only-shop-has"
	t.Setenv("SHOP_TOKEN", token)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	a := testenv.NewAuthority(t)
	credentials := filepath.Join(t.TempDir(), "credentials")
	a.Issue("server")
	require.NoError(t, os.WriteFile(credentials, []byte("shop: {tokens: ["+token+"]}"), 0o600))
	coordinator := testenv.Qiao(t, "--credentials-file", credentials,
		"--tls-cert-file", a.Path("server.crt"), "--tls-key-file", a.Path("server.key")).Address()

	var near, far *tunnel.Endpoint
	publish := func(_ uint64, message []byte) {
		assert.NotContains(t, string(message), token)
		for _, e := range []*tunnel.Endpoint{near, far, near, far} {
			go e.Deliver(message)
		}
	}
	log := slog.New(slog.DiscardHandler)
	allowed := acceptListed([]string{coordinator}, log)
	require.Nil(t, allowed(testenv.FreeAddress(t)))
	var up atomic.Bool
	near, far = tunnel.New(ctx, publish, nil), tunnel.New(ctx, publish, func(target string) tunnel.Dialer {
		if !up.Load() {
			return func(context.Context) (net.Conn, error) { return nil, io.EOF }
		}
		return allowed(target)
	})
	l, err := net.Listen("tcp", testenv.FreeAddress(t))
	require.NoError(t, err)
	defer l.Close()
	go forwarder{near, a.Source(""), log}.serve(ctx, l, coordinator)

	dropped, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	_, _ = io.ReadAll(dropped)
	require.NoError(t, dropped.Close())
	_, err = net.Dial("tcp", l.Addr().String())
	require.Error(t, err, "the port of a coordinator that is down refuses connections")
	up.Store(true)

	c, err := client.Open(ctx, client.Config{
		Addresses: []string{l.Addr().String()}, ApplicationID: "shop", Token: client.TokenVariable("SHOP_TOKEN"),
	})
	require.NoError(t, err)
	defer c.Close(ctx)
	confirmed, confirm := context.WithCancel(ctx)
	defer confirm()
	nothing := func(context.Context, struct{}) error { return nil }
	action, err := tcc.Register(ctx, c.RM(), tcc.Action[struct{}]{
		Name: "reserve", Try: nothing, Cancel: nothing, Confirm: func(context.Context, struct{}) error { confirm(); return nil },
	})
	require.NoError(t, err)
	require.NoError(t, c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		return action.Try(ctx, struct{}{})
	}))
	<-confirmed.Done()
	require.NoError(t, ctx.Err())
}

func TestBadFlags(t *testing.T) {
	for arguments, want := range map[string]string{
		"":                                   "set either",
		"--forward 0.0.0.0:1=tc:1":           "loopback",
		"--forward 127.0.0.1:1":              "host:port",
		"--forward 127.0.0.1:1=tc:1":         "--tls-ca-file",
		"--coordinator tc:99999":             "host:port",
		"--name-servers mq":                  "host:port",
		"--unknown":                          "not defined",
		"--coordinator tc":                   "host:port",
		"--coordinator tc:1 --topic a.b":     "--topic",
		"--coordinator tc:1 --tls-ca-file a": "belong to",
	} {
		var stderr bytes.Buffer
		assert.Equal(t, 2, execute(strings.Fields("--name-servers 127.0.0.1:1 "+arguments+" --json"), io.Discard, &stderr))
		var line struct{ Msg string }
		require.NoError(t, json.Unmarshal(stderr.Bytes(), &line))
		assert.Contains(t, line.Msg, want)
	}
}

func TestHelp(t *testing.T) {
	var stdout bytes.Buffer
	require.Zero(t, execute([]string{"--help"}, &stdout, io.Discard))
	assert.Contains(t, stdout.String(), "--forward local=coordinator")
}
