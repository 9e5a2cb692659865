//go:build linux

package starter

import (
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// plainCoordinator answers registrations without a head map, as Seata's server does. Qiao's releases without seata-undo
// do the same, unless they take the client for the Go SDK.
func plainCoordinator(t *testing.T) (address string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, l.Close()) })
	register := func(conn *rpc.Conn, r rpc.Request) {
		if _, ok := r.Message.(*protocol.RegisterTM); ok {
			assert.False(t, ext.ParseHello(r.Head).Capabilities.Has(ext.Extended))
			accepted := protocol.RegisterTMResult{Result: protocol.Result{Code: protocol.ResultSuccess}, Identified: true, Version: protocol.SeataVersion}
			assert.NoError(t, conn.Reply(r, &accepted, nil))
		}
	}
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			rpc.New(nc, rpc.Options{Handler: register}) // it ends with the service
		}
	}()
	return l.Addr().String()
}

func TestWhatTheStarterCannotServe(t *testing.T) {
	testenv.NeedJava(t)
	starter, err := javapeer.Starter(module)
	require.NoError(t, err)
	for _, c := range []struct {
		name, reason  string
		coordinator   func(*testing.T) string
		maven, option []string
	}{
		{name: "another coordinator", reason: "is Seata's server or an older Qiao", coordinator: plainCoordinator},
		{name: "merged requests", reason: "merges requests", coordinator: qiao, option: []string{"-Dtransport.enableRmClientBatchSendRequest=true"}},
		{name: "Seata 1.8", reason: "no Seata client of the package org.apache.seata", coordinator: qiao, maven: []string{"-Dseata.group=io.seata", "-Dseata.version=1.8.0"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			classpath, err := javapeer.Compile("testdata/app", "testdata/app/src/main/java", c.maven...)
			require.NoError(t, err)
			options := append(c.option, "-Dconfig.type=file", "-Dseata.service.grouplist.default="+c.coordinator(t), "qiao.starting.Service")

			out, err := testenv.Java(classpath+":"+starter, options...).CombinedOutput()
			require.NoError(t, err, "%s", out)
			assert.Equal(t, 1, strings.Count(string(out), "Qiao's starter does nothing"), "%s", out)
			assert.Contains(t, string(out), c.reason)

			out, err = testenv.Java(classpath+":"+starter, append(options, "--qiao.checked=true")...).CombinedOutput()
			require.Error(t, err, "%s", out)
			assert.Regexp(t, "qiao.checked is set, but .*"+c.reason, string(out))
		})
	}
}

func qiao(t *testing.T) string { return testenv.Qiao(t).Address() }
