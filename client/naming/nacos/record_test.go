//go:build linux

package nacos

import (
	"context"
	"encoding/json"
	"flag"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

var rewrite = flag.Bool("rewrite", false, "write testdata/answers.json from a real server, with -neighbours")

// record sends every kind of request that this package uses to a real server, and returns the bodies of the responses.
func record(t *testing.T, address string) map[string]json.RawMessage {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := New(Config{Servers: []string{address}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	answers := map[string]json.RawMessage{}
	ask := func(client *grpc.ClientConn, kind, body string) (a response) {
		var back payload
		require.NoError(t, client.Invoke(ctx, "/Request/request", &payload{kind: kind, body: []byte(body)}, &back))
		require.NoError(t, json.Unmarshal(back.body, &a))
		if a.ErrorCode == codeUnregistered {
			kind = "unregistered"
		}
		answers[kind] = back.body
		return a
	}
	// Record the response to a client that has skipped the handshake.
	stranger, err := grpc.NewClient("passthrough:///"+r.servers[0].rpcAddress, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.ForceCodec(codec{})))
	require.NoError(t, err)
	defer stranger.Close()
	ask(stranger, "HealthCheckRequest", "{}")

	c, err := r.connect(ctx)
	require.NoError(t, err)
	defer c.close()
	for ask(c.client, "HealthCheckRequest", "{}").ResultCode != resultSuccess {
		time.Sleep(retryDelay)
	}
	const service = `{"namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": "seata-server", `
	ask(c.client, "ServerCheckRequest", "{}")
	ask(c.client, "SubscribeServiceRequest", service+`"subscribe": true, "clusters": "default"}`)
	ask(c.client, "InstanceRequest", service+`"type": "registerInstance", "instance": {"ip": "10.0.0.1", "port": 8091, "weight": 1, "healthy": true,
		"enabled": true, "ephemeral": true, "clusterName": "default", "metadata": {}}}`)
	for len(ask(c.client, "ServiceQueryRequest", service+`"cluster": "default", "healthyOnly": false}`).ServiceInfo.Hosts) == 0 {
		time.Sleep(retryDelay)
	}
	return answers
}
