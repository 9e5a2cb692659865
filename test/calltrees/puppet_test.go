package calltrees

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// javaHTTP is the HTTP address of the Java service, inside its private network namespace.
const javaHTTP = "127.0.0.1:8080"

// puppet controls a thread of the Java service that runs a node. The thread opens a separate connection, which bypasses
// all filters, and sends the node's id. It then executes commands, and replies to each with its outcome, until a
// command makes it return or throw.
type puppet struct {
	mu       sync.Mutex
	commands *json.Encoder
	outcomes *json.Decoder
}

// command is one instruction for Puppet.java.
type command struct {
	Op string `json:"op"`
	// Text is a statement, the id of the node to call, a reply, or the message of an exception.
	Text string `json:"text"`
	// At is the address to call. Impatient selects a timeout of one second and, over Dubbo, Dubbo's default retries.
	At        string `json:"at"`
	Impatient bool   `json:"impatient"`
}

type puppetKey struct{}

func puppetOf(ctx context.Context) *puppet { return ctx.Value(puppetKey{}).(*puppet) }

func (p *puppet) do(c command) (reply string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.commands.Encode(c); err != nil {
		return "", err
	}
	var outcome struct{ Reply, Error string }
	if err := p.outcomes.Decode(&outcome); err != nil {
		return "", err
	}
	if outcome.Error != "" {
		return "", errors.New(outcome.Error)
	}
	return outcome.Reply, nil
}

// print writes a line of an HTTP reply.
func (p *puppet) print(line string, flush bool) error {
	if _, err := p.do(command{Op: "PRINT", Text: line + "\n"}); err != nil {
		return err
	}
	if !flush {
		return nil
	}
	_, err := p.do(command{Op: "FLUSH"})
	return err
}

// directPuppets starts the listener that controls the Java threads, and returns its port.
func (s *system) directPuppets(t *testing.T) (port int) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go s.direct(conn)
		}
	}()
	return listener.Addr().(*net.TCPAddr).Port
}

func (s *system) direct(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	p := &puppet{commands: json.NewEncoder(conn), outcomes: json.NewDecoder(conn)}
	var hello struct{ Node, XID string }
	if p.outcomes.Decode(&hello) != nil {
		return // the service has ended
	}
	n := s.find(hello.Node)
	if n.route == beginsInJava {
		n.order.beginAttempt(hello.XID)
	}
	last := command{Op: "RETURN"}
	var err error
	last.Text, err = p.handle(n)
	if err != nil {
		last = command{Op: "THROW", Text: err.Error()}
	}
	_, _ = p.do(last) // the last command gets no reply
}

// handle runs the handler of n on the Java thread. It returns the result that the Java method must return, or the error
// that it must throw.
func (p *puppet) handle(n placed) (result string, err error) {
	defer func() {
		if cause := recover(); cause == errInjected {
			err = errors.Join(errInjected, p.print(result, false)) // like a servlet that throws after it has written its reply
		} else if cause != nil {
			panic(cause)
		}
	}()
	ctx := context.WithValue(context.Background(), puppetKey{}, p)
	err = n.order.handle(ctx, n.node, func(reply string) error {
		if n.route.streams {
			return p.print(reply, true)
		}
		result = reply
		return nil
	})
	return result, err
}

// placeInJava runs a tree whose transaction begins in Java. It makes only one attempt, because @GlobalTransactional
// does not retry.
func (o *order) placeInJava(ctx context.Context) (*run, error) {
	id, err := readReply(sendWith(http.DefaultClient)(ctx, http.MethodPost, runURL("http://"+javaHTTP+"/order", o.nodes[0]), nil))
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.endAttempt == nil {
		return nil, fmt.Errorf("the transaction did not begin: %w", err)
	}
	o.endAttempt()
	return o.runs[id], err
}
