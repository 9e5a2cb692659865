package load

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
)

// serveParticipant starts an HTTP server that acknowledges the coordinator's phase-two calls for branches that were
// enlisted over HTTP. It runs until the returned Closer is closed.
func serveParticipant(address string, counts *runCounters) (io.Closer, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen as the participant: %w", err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		counts.callbacks.Add(1)
		w.WriteHeader(http.StatusNoContent)
	})}
	go func() { _ = server.Serve(listener) }() // ends with Close
	return server, nil
}

// httpConn is a minimal HTTP/1.1 client connection that belongs to one caller. An http.Client would use much of the CPU
// time that is being measured.
type httpConn struct {
	net.Conn
	reader *bufio.Reader
}

// httpResponse holds the fields that the load generator reads from the JSON responses of the HTTP API.
type httpResponse struct {
	XID, Status, Message, Remedy string
	Done                         bool
}

// httpTransaction is like transaction, but uses the server's HTTP API.
func (c *caller) httpTransaction(ctx context.Context) (committed bool, err error) {
	begun, err := c.post(ctx, "", `{"name":"bench"}`)
	if err != nil {
		return false, fmt.Errorf("%w: %w", errNotBegun, err)
	}
	// The branch is a TCC action whose confirm and cancel URLs both point to the
	// server of serveParticipant.
	branch := fmt.Sprintf(`{"action":"benchAction","confirm":"http://%s/","cancel":"http://%[1]s/","body":{"amount":1}}`, c.options.Participant)
	for range c.options.Branches {
		if _, err := c.post(ctx, "/"+begun.XID+"/branches", branch); err != nil {
			return false, err
		}
		c.counts.registered.Add(1)
	}
	outcome, err := c.post(ctx, "/"+begun.XID+"/commit", "")
	if err != nil {
		return false, err
	}
	c.counts.expected.Add(uint64(c.options.Branches))
	if !outcome.Done {
		return false, fmt.Errorf("commit answered %s", outcome.Status)
	}
	return true, nil
}

// post sends a POST request to a path below /api/v2/transactions. It opens the caller's HTTP connection if necessary,
// and closes it after an I/O error.
func (c *caller) post(ctx context.Context, path, body string) (answer httpResponse, err error) {
	if c.httpConn == nil {
		nc, err := c.options.dial(ctx, c.target)
		if err != nil {
			return answer, err
		}
		context.AfterFunc(ctx, func() { _ = nc.Close() })
		c.httpConn = &httpConn{nc, bufio.NewReader(nc)}
	}
	// Every request needs a unique idempotency key. The counter nextRow supplies it,
	// because branches over HTTP lock no rows.
	status, text, err := c.httpConn.exchange(fmt.Appendf(nil, "POST /api/v2/transactions%s HTTP/1.1\r\nHost: %s\r\nQiao-Application: %s\r\n"+
		"Authorization: Bearer %s\r\nIdempotency-Key: %d\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
		path, c.target, c.options.Application, c.options.Token, c.nextRow.Add(1), len(body), body))
	if err != nil {
		_ = c.httpConn.Close()
		c.httpConn = nil
		return answer, err
	}
	err = json.Unmarshal(text, &answer)
	if status != http.StatusOK {
		err = fmt.Errorf("the server answers %d: %s; %s", status, answer.Message, answer.Remedy)
	}
	return answer, err
}

func (c *httpConn) exchange(request []byte) (status int, body []byte, err error) {
	if _, err := c.Write(request); err != nil {
		return 0, nil, err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(io.LimitReader(response.Body, 1<<16))
	return response.StatusCode, body, err
}
