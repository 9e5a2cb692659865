//go:build linux

package nacos

import (
	"encoding/json"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// standIn is a fake Nacos that replays responses recorded from a real server (testdata/answers.json). Like Nacos, it
// keeps one instance for each connection and service, until the connection ends. It has only one service, and changes
// take effect without delay.
type standIn struct {
	t       *testing.T
	address string // the address of the HTTP API, which the fake does not serve
	answers map[string]json.RawMessage
	options []grpc.ServerOption

	mu         sync.Mutex // held while the server is frozen
	server     *grpc.Server
	streams    map[string]grpc.ServerStream // by the client's address
	nodes      map[string]instance
	hidden     bool      // hides all nodes, as if an operator had disabled them in the console
	needsToken bool      // requests about services need a token
	received   []payload // all requests that were received
}

func startStandIn(t *testing.T, options ...grpc.ServerOption) *standIn {
	s := &standIn{t: t, address: testenv.FreePair(t, rpcOffset)}
	s.options = append(options, grpc.ForceServerCodec(codec{}), grpc.UnknownServiceHandler(s.handle),
		// Nacos also probes a silent client, although it uses its own request type for that.
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 2 * time.Second, Timeout: 4 * time.Second}))
	text, err := os.ReadFile("testdata/answers.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &s.answers))
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

func (s *standIn) Address() string { return s.address }
func (s *standIn) Kill()           { s.server.Stop() }
func (s *standIn) Forget()         {}
func (s *standIn) Freeze()         { s.mu.Lock() }
func (s *standIn) Thaw()           { s.mu.Unlock() }

func (s *standIn) Restart() {
	at, err := Config{}.parseServer(s.address)
	require.NoError(s.t, err)
	listener, err := net.Listen("tcp", at.rpcAddress)
	require.NoError(s.t, err)
	server := grpc.NewServer(s.options...)
	go func() { _ = server.Serve(listener) }() // The server runs until Kill is called.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.server = server
	s.streams = map[string]grpc.ServerStream{}
	s.nodes = map[string]instance{}
}

// handle serves both gRPC methods of Nacos: the unary requests and the stream.
func (s *standIn) handle(_ any, stream grpc.ServerStream) error {
	client, _ := peer.FromContext(stream.Context())
	method, _ := grpc.MethodFromServerStream(stream)
	for {
		var p payload
		err := stream.RecvMsg(&p)
		if err != nil && method == "/Request/request" { // The client has abandoned this request, but the connection stays open.
			return nil
		}
		s.mu.Lock()
		if err != nil {
			delete(s.streams, client.Addr.String())
			s.change(func() { delete(s.nodes, client.Addr.String()) })
			s.mu.Unlock()
			return nil
		}
		if !strings.HasSuffix(p.kind, "Response") {
			s.received = append(s.received, p)
		}
		if method == "/Request/request" {
			defer s.mu.Unlock()
			return stream.SendMsg(s.answer(client.Addr.String(), p))
		}
		if p.kind == "ConnectionSetupRequest" {
			s.streams[client.Addr.String()] = stream
		}
		s.mu.Unlock()
	}
}

// change runs do, which modifies the nodes. If the number of nodes has changed, it notifies all clients.
func (s *standIn) change(do func()) {
	before := maps.Clone(s.nodes)
	do()
	if len(before) == len(s.nodes) {
		return
	}
	for _, stream := range s.streams {
		_ = stream.SendMsg(&payload{kind: "NotifySubscriberRequest", body: []byte(`{"requestId": "1"}`)}) // The client may be gone.
	}
}

func (s *standIn) answer(client string, p payload) *payload {
	if p.kind != "ServerCheckRequest" && s.streams[client] == nil {
		return &payload{kind: "ErrorResponse", body: s.answers["unregistered"]}
	}
	if s.needsToken && !strings.HasSuffix(p.kind, "CheckRequest") && p.headers["accessToken"] == "" {
		return &payload{kind: "ErrorResponse", body: []byte(`{"resultCode":500,"errorCode":403,"message":"user not found!"}`)}
	}
	var question struct {
		Type     string
		Instance instance
		Cluster  string // the cluster whose nodes are requested
	}
	if err := json.Unmarshal(p.body, &question); err != nil {
		return &payload{kind: "ErrorResponse", body: []byte(`{"resultCode":500,"errorCode":502,"message":"Invalid request"}`)}
	}
	body := s.answers[p.kind]
	switch question.Type {
	case "registerInstance":
		s.change(func() { s.nodes[client] = question.Instance })
	case "deregisterInstance":
		s.change(func() { delete(s.nodes, client) })
	}
	if p.kind == "ServiceQueryRequest" {
		body = s.list(body, question.Cluster)
	}
	return &payload{kind: strings.TrimSuffix(p.kind, "Request") + "Response", body: body}
}

// list returns a recorded response in which the nodes are replaced with the current nodes of a cluster. The first
// recorded node serves as the template.
func (s *standIn) list(recorded []byte, cluster string) []byte {
	var answer map[string]any
	err := json.Unmarshal(recorded, &answer)
	if err != nil {
		s.t.Error(err)
	}
	info, _ := answer["serviceInfo"].(map[string]any)
	hosts, _ := info["hosts"].([]any)
	pattern, _ := hosts[0].(map[string]any)
	hosts = []any{}
	for _, client := range slices.Sorted(maps.Keys(s.nodes)) {
		if s.hidden {
			break
		}
		host := maps.Clone(pattern)
		node := s.nodes[client]
		if node.Cluster != cluster {
			continue
		}
		host["ip"], host["port"], host["metadata"] = node.IP, node.Port, node.Metadata
		hosts = append(hosts, host)
	}
	info["hosts"] = hosts
	text, err := json.Marshal(answer)
	if err != nil {
		s.t.Error(err)
	}
	return text
}

// remove removes a node from the list, as an operator can do through Nacos's API.
func (s *standIn) remove(cluster, address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.change(func() {
		maps.DeleteFunc(s.nodes, func(_ string, node instance) bool { return node.Cluster == cluster && node.String() == address })
	})
}

// requests returns the bodies of all received requests of a kind.
func (s *standIn) requests(kind string) (bodies []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.received {
		if p.kind == kind {
			bodies = append(bodies, string(p.body))
		}
	}
	return bodies
}

// requireLogin switches authentication on.
func (s *standIn) requireLogin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.needsToken = true
}
