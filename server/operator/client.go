package operator

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/neterr"
)

// MaxAnswer is the largest response body that the client accepts, in bytes.
const MaxAnswer = 64 << 20

// MaxPage is the maximum number of items in a page.
const MaxPage = 500

// Client calls the HTTP API of a Qiao server. When the server rejects a request, the methods normally return an
// [*Error].
type Client struct {
	// Server is the server's address, as host:port or as a URL.
	Server string
	// HTTP sends the requests. The default is a client with a timeout of 30 seconds.
	HTTP *http.Client
	// Token is an access token, for a server with accounts.
	Token string
}

// Filter selects open transactions. A field with the zero value matches every transaction.
type Filter struct {
	Statuses                           []string
	Application, Group, Name, Resource string
	// Key selects by business key. Search selects by business key, or by name as described at MatchesName.
	Key, Search string
	// XID is a prefix of the XID.
	XID string
	// OlderThan selects transactions that began at least this long ago.
	OlderThan time.Duration
	// Stuck selects transactions that need attention. They wait for an operator or for a service, block other
	// transactions, or have used up half of their timeout without a decision.
	Stuck bool
	// Problem, Service and Table select stuck transactions by the fields of their Problem. Problem is a comma-separated
	// list of kinds or IDs.
	Problem, Service, Table string
	// Limit is the page size (default 50, at most MaxPage). Cursor is the Next value of the previous page.
	Limit  int
	Cursor string
}

// Transactions lists a page of the open transactions.
func (c *Client) Transactions(ctx context.Context, f Filter) (page Page[Transaction], err error) {
	q := f.query()
	q.setPage(f.Limit, f.Cursor)
	// get fills page through the pointer before the function returns. The other
	// methods use the same form.
	return page, c.get(ctx, "transactions", q, &page)
}

// query converts the filter to URL parameters, except for Limit and Cursor.
func (f *Filter) query() queryParams {
	q := make(queryParams)
	q.set("status", strings.Join(f.Statuses, ","))
	q.set("application", f.Application)
	q.set("group", f.Group)
	q.set("name", f.Name)
	q.set("key", f.Key)
	q.set("search", f.Search)
	q.set("resource", f.Resource)
	q.set("xid", f.XID)
	if f.OlderThan > 0 {
		q.set("olderThan", f.OlderThan.String())
	}
	if f.Stuck {
		q.set("stuck", "true")
	}
	q.set("problem", f.Problem)
	q.set("service", f.Service)
	q.set("table", f.Table)
	return q
}

// Transaction returns one open transaction.
func (c *Client) Transaction(ctx context.Context, xid string) (details Details, err error) {
	return details, c.get(ctx, "transactions/"+url.PathEscape(xid), nil, &details)
}

// Act performs an operator's action on a transaction, and returns the transaction's state afterwards.
func (c *Client) Act(ctx context.Context, xid string, a Action) (details Details, err error) {
	body, err := json.Marshal(a)
	if err != nil {
		return details, fmt.Errorf("encode the action: %w", err)
	}
	return details, c.do(ctx, http.MethodPost, "transactions/"+url.PathEscape(xid)+"/actions", nil, body, &details)
}

// LockFilter selects locked rows. A field with the zero value matches every row.
type LockFilter struct {
	Resource, Table, Key, XID string
	Limit                     int
	Cursor                    string
}

// Locks lists a page of the locked rows.
func (c *Client) Locks(ctx context.Context, f LockFilter) (page Page[Lock], err error) {
	q := make(queryParams)
	q.set("resource", f.Resource)
	q.set("table", f.Table)
	q.set("key", f.Key)
	q.set("xid", f.XID)
	q.setPage(f.Limit, f.Cursor)
	return page, c.get(ctx, "locks", q, &page)
}

// Waits lists the transactions that wait for rows held by other transactions.
func (c *Client) Waits(ctx context.Context) (page Page[Wait], err error) {
	return page, c.get(ctx, "waits", nil, &page)
}

// Services lists the connected clients.
func (c *Client) Services(ctx context.Context) (page Page[Service], err error) {
	return page, c.get(ctx, "services", nil, &page)
}

// Settings lists the server's settings.
func (c *Client) Settings(ctx context.Context) (page Page[Setting], err error) {
	return page, c.get(ctx, "settings", nil, &page)
}

// Audit lists a page of the audit log, newest first. If xid is not empty, it lists only the records of that
// transaction.
func (c *Client) Audit(ctx context.Context, xid, cursor string) (page Page[Record], err error) {
	q := make(queryParams)
	q.set("xid", xid)
	q.setPage(0, cursor)
	return page, c.get(ctx, "audit", q, &page)
}

// Overview returns a summary of the server's health and activity.
func (c *Client) Overview(ctx context.Context) (o Overview, err error) {
	return o, c.get(ctx, "overview", nil, &o)
}

// Backup writes a backup of the server's store to w. It ignores the HTTP client's timeout, so only ctx limits its
// duration.
func (c *Client) Backup(ctx context.Context, w io.Writer) error {
	untimed := *c
	untimed.HTTP = &http.Client{}
	if c.HTTP != nil {
		*untimed.HTTP = *c.HTTP
		untimed.HTTP.Timeout = 0
	}
	response, err := untimed.send(ctx, http.MethodPost, "backup", nil, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(w, response.Body); err != nil {
		return fmt.Errorf("the backup was interrupted: %w", err)
	}
	return nil
}

// queryParams holds URL parameters. Its methods skip empty values.
type queryParams url.Values

func (v queryParams) set(name, value string) {
	if value != "" {
		url.Values(v).Set(name, value)
	}
}

// setTime sets a parameter to a time in the format of RFC 3339, unless the time is zero.
func (v queryParams) setTime(name string, at time.Time) {
	if !at.IsZero() {
		v.set(name, at.Format(time.RFC3339Nano))
	}
}

// setJSONList sets a parameter to a JSON array of strings, unless the list is empty.
func (v queryParams) setJSONList(name string, list []string) {
	if len(list) > 0 {
		text, _ := json.Marshal(list) // Encoding strings cannot fail.
		v.set(name, string(text))
	}
}

func (v queryParams) setPage(limit int, cursor string) {
	if limit > 0 {
		v.set("limit", strconv.Itoa(limit))
	}
	v.set("cursor", cursor)
}

func (c *Client) get(ctx context.Context, path string, q queryParams, result any) error {
	return c.do(ctx, http.MethodGet, path, q, nil, result)
}

// do sends a request and decodes the JSON response into result, which must be a pointer.
func (c *Client) do(ctx context.Context, method, path string, q queryParams, body []byte, result any) error {
	response, err := c.send(ctx, method, path, q, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, MaxAnswer))
	if err != nil {
		return fmt.Errorf("read the server's answer: %w", err)
	}
	if err := json.Unmarshal(text, result); err != nil {
		return fmt.Errorf("%s did not answer as a Qiao server does: %w", c.Server, err)
	}
	return nil
}

// send sends a request and returns the response if its status is below 400. The caller must close the body. Common
// connection failures are converted to an Error with a remedy.
func (c *Client) send(ctx context.Context, method, path string, q queryParams, body []byte) (*http.Response, error) {
	server := c.Server
	if !strings.Contains(server, "://") {
		server = "http://" + server
	}
	address := strings.TrimSuffix(server, "/") + "/api/v2/" + path
	if len(q) > 0 {
		address += "?" + url.Values(q).Encode()
	}
	request, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("the server's address %q: %w", c.Server, err)
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if c.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.Token)
	}
	client := c.HTTP
	if client == nil {
		client = &http.Client{Timeout: 30 * time.Second}
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, c.explainSendError(method, err)
	}
	if response.StatusCode < http.StatusBadRequest {
		return response, nil
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, MaxAnswer))
	if err != nil {
		return nil, fmt.Errorf("read the server's answer: %w", err)
	}
	return nil, errorFromResponse(response, text)
}

// explainSendError converts the failure of a request that got no response to an error for the operator. Common failures
// become an Error with a remedy.
func (c *Client) explainSendError(method string, err error) error {
	var urlErr *url.Error
	if errors.As(err, &urlErr) {
		err = urlErr.Err // The wrapper only repeats the URL.
	}
	var explained *Error
	if errors.As(err, &explained) {
		// A custom transport has already explained the failure. Keep its message, because it may have contacted a
		// different server.
		return explained
	}
	if errors.Is(err, http.ErrSchemeMismatch) {
		return &Error{Code: "refused", Message: "the server at " + c.Server + " does not speak TLS", Remedy: "begin its address with http://, or set its tls.cert-file and tls.key-file"}
	}

	caution := ""
	if method != http.MethodGet {
		caution = "it may have carried out the request, so check before you repeat it; "
	}
	if closedWithoutResponse(err) {
		return &Error{
			Code: CodeUnavailable, Message: "the server at " + c.Server + " closed the connection without an answer",
			Remedy: caution + "see its log: it may have too many connections (max-connections), or has just stopped",
		}
	}
	var netErr net.Error
	if errors.As(err, &netErr) && netErr.Timeout() {
		return &Error{
			Code: CodeUnavailable, Message: "no server answers in time at " + c.Server + ": it, its machine or the network is not responding",
			Remedy: caution + "in a cluster ask another node, with --server; see whether that machine can be reached, and restart the server",
		}
	}
	return fmt.Errorf("no server answers at %s: %w", c.Server, err)
}

// errorFromResponse converts a response with an error status to an error. text is the response's body.
func errorFromResponse(response *http.Response, text []byte) error {
	var e Error
	if json.Unmarshal(text, &e) == nil && e.Message != "" {
		return &e
	}
	if response.StatusCode == http.StatusNotFound {
		return &Error{Code: CodeNotFound, Message: "the server has no HTTP API for operators", Remedy: "check its address, and that it is a Qiao server of this version"}
	}
	body := strings.TrimSpace(string(text))
	isPlainText := strings.HasPrefix(response.Header.Get("Content-Type"), "text/plain")
	if body != "" && isPlainText && len(body) < 1000 {
		// Show a short plain-text response to the operator. It may say, for example, that the server requires TLS.
		return &Error{Code: "refused", Message: "the server does not take the request", Remedy: body}
	}
	return fmt.Errorf("the server answered %s", response.Status)
}

// closedWithoutResponse reports whether the server accepted the connection and closed it without a response. One case is matched by
// its text, because package http does not export that error.
func closedWithoutResponse(err error) bool {
	return errors.Is(err, io.EOF) || neterr.Broken(err) ||
		strings.HasSuffix(err.Error(), "server closed idle connection")
}
