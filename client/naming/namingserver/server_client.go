package namingserver

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// longPollTimeout is how long a naming server may hold a watch request when nothing changes. It is short because a change
// between two requests can be missed, and is then noticed only when the next request returns.
const longPollTimeout = 10 * time.Second

// errLogin means that the login at a naming server has failed.
var errLogin = errors.New("cannot log in")

// serverClient is the HTTP client for one naming server.
type serverClient struct {
	*webapi.Server
	username, password string

	mu    sync.Mutex
	token string // token is the access token from the last login.
}

// call sends a request, and logs in first if a user is configured. If the server refuses the token, call logs in again
// and retries once.
func (m *serverClient) call(ctx context.Context, q webapi.Question, answer any) error {
	err := m.callOnce(ctx, q, answer, false /* forceLogin */)
	if m.username != "" && webapi.Refused(err, http.StatusUnauthorized, http.StatusForbidden) {
		err = m.callOnce(ctx, q, answer, true /* forceLogin */)
	}
	return m.wrap(err)
}

// callOnce sends a request with the access token. If forceLogin is true, it first logs in to get a new token.
func (m *serverClient) callOnce(ctx context.Context, q webapi.Question, answer any, forceLogin bool) error {
	token, err := m.accessToken(ctx, forceLogin)
	if err != nil {
		return err
	}
	q.Header = http.Header{"Authorization": {token}}
	_, err = m.Ask(ctx, q, answer)
	return err
}

func (m *serverClient) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", m.Address, err)
}

// apiResponse is a naming server's response to a login, a registration or a deregistration.
type apiResponse struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Data    string `json:"data"`
}

// accessToken returns the cached token. It logs in first if there is no token yet, or if forceLogin is true. If no user
// is configured, it returns "".
func (m *serverClient) accessToken(ctx context.Context, forceLogin bool) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	canUseCached := m.token != "" && !forceLogin
	if m.username == "" || canUseCached {
		return m.token, nil
	}

	var response apiResponse
	_, err := m.Ask(ctx, webapi.Question{
		Method: http.MethodPost, Path: "/api/v1/auth/login", Body: map[string]string{"username": m.username, "password": m.password},
	}, &response)
	switch {
	case webapi.Refused(err, http.StatusNotFound):
		return "", fmt.Errorf("the user %q %w: this naming server has no user accounts, like Seata's before 2.3: leave username and password out", m.username, errLogin)
	case err != nil:
		return "", fmt.Errorf("the user %q %w: %w", m.username, errLogin, err)
	case response.Code != "200" || response.Data == "":
		return "", fmt.Errorf("the user %q %w: it answers %s: %.200q", m.username, errLogin, response.Code, response.Message)
	}
	m.token = response.Data
	return m.token, nil
}

// endpoint is a network address of a node.
type endpoint struct {
	Host     string `json:"host"`
	Port     int    `json:"port"`
	Protocol string `json:"protocol,omitempty"`
}

// node is a coordinator as a naming server lists it.
type node struct {
	Transaction endpoint       `json:"transaction"`
	Role        string         `json:"role"`
	Metadata    map[string]any `json:"metadata"`
}

func (n node) String() string { return n.Transaction.Host + ":" + strconv.Itoa(n.Transaction.Port) }

// discover returns the nodes that serve a transaction service group. It also returns the term, which is the time of the
// last change, to pass to awaitChange.
func (m *serverClient) discover(ctx context.Context, namespace, group string) (nodes []node, term int64, err error) {
	var response struct {
		Term     int64 `json:"term"`
		Clusters []struct {
			Units []struct {
				Nodes []node `json:"namingInstanceList"`
			} `json:"unitData"`
		} `json:"clusterList"`
	}
	err = m.call(ctx, webapi.Question{
		Method: http.MethodGet, Path: "/naming/v1/discovery", Query: url.Values{"namespace": {namespace}, "vGroup": {group}},
	}, &response)
	for _, cluster := range response.Clusters {
		for _, unit := range cluster.Units {
			for _, n := range unit.Nodes {
				// In a Raft cluster of Java nodes, only the leader accepts requests.
				if n.Role != "FOLLOWER" && n.Role != "LEARNER" {
					nodes = append(nodes, n)
				}
			}
		}
	}
	return nodes, response.Term, err
}

// awaitChange makes a long poll. It returns when the group's nodes have changed after the term sinceTerm, or when
// longPollTimeout has passed.
func (m *serverClient) awaitChange(ctx context.Context, group string, sinceTerm int64) error {
	err := m.call(ctx, webapi.Question{
		Method: http.MethodPost, Path: "/naming/v1/watch", Wait: longPollTimeout,
		Query: url.Values{
			"vGroup": {group}, "clientTerm": {strconv.FormatInt(sinceTerm, 10)}, "timeout": {strconv.FormatInt(longPollTimeout.Milliseconds(), 10)},
			"clientAddr": {"qiao"}, // The naming server requires this parameter, but does not use it.
		},
	}, nil)
	if webapi.Refused(err, http.StatusNotModified) {
		return nil
	}
	return err
}

// entry is the registration that a node sends to the naming servers with each heartbeat.
type entry struct {
	Namespace   string         `json:"namespace"`
	Cluster     string         `json:"clusterName"`
	Unit        string         `json:"unit"`
	Control     endpoint       `json:"control"`
	Transaction endpoint       `json:"transaction"`
	Weight      float64        `json:"weight"`
	Healthy     bool           `json:"healthy"`
	Term        int64          `json:"term"`
	Timestamp   int64          `json:"timestamp"`
	Role        string         `json:"role"`
	Metadata    map[string]any `json:"metadata"`
}

// newEntry returns a node's entry, without its groups.
//
// A unit is the name under which a naming server stores an entry within a cluster. Here the unit is named after the
// node's address, whereas Java uses a random name. So a restarted process replaces its old entry. With a random name,
// the old entry would remain beside the new one.
func newEntry(cfg Config, address, processID string) (entry, error) {
	unit, err := naming.ToSeata(address)
	if err != nil {
		return entry{}, fmt.Errorf("naming server: the node's own address: %w", err)
	}
	colon := strings.LastIndexByte(unit, ':')
	host := unit[:colon]
	port, err := strconv.Atoi(unit[colon+1:])
	return entry{
		Namespace: cfg.Namespace, Cluster: cfg.Cluster, Unit: unit,
		Control: endpoint{host, port, "http"}, Transaction: endpoint{host, port, "netty"},
		Weight: 1, Healthy: true, Role: "MEMBER", Metadata: map[string]any{"cluster-type": "default", processKey: processID},
	}, err
}

// sendEntry sends the entry e to the naming server. verb is "register" or "unregister".
func (m *serverClient) sendEntry(ctx context.Context, verb string, e entry) error {
	e.Timestamp = time.Now().UnixMilli()
	var response apiResponse
	err := m.call(ctx, webapi.Question{
		Method: http.MethodPost, Path: "/naming/v1/" + verb, Body: e,
		Query: url.Values{"namespace": {e.Namespace}, "clusterName": {e.Cluster}, "unit": {e.Unit}},
	}, &response)
	if err != nil {
		return err
	}
	if response.Code != "200" {
		return m.wrap(fmt.Errorf("it answers %s: %.200q", response.Code, response.Message))
	}
	return nil
}
