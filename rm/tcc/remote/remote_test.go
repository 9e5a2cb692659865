package remote_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/barrier"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/rm/tcc/remote"
)

// registry is a fake Coordinator that records the registered resource and branches.
type registry struct {
	rm.Coordinator
	resource rm.Resource
	branches []rm.Registration
}

func (r *registry) RegisterResource(_ context.Context, res rm.Resource) error {
	r.resource = res
	return nil
}

func (r *registry) RegisterBranch(_ context.Context, reg rm.Registration) (int64, error) {
	r.branches = append(r.branches, reg)
	return int64(len(r.branches)), nil
}

func (r *registry) ReportBranch(context.Context, rm.Report) error { return nil }

// last returns the most recently registered branch, as a phase-two request would carry it.
func (r *registry) last() rm.Branch {
	reg := r.branches[len(r.branches)-1]
	return rm.Branch{XID: reg.XID, ID: int64(len(r.branches)), Type: reg.Type, ResourceID: reg.ResourceID, ApplicationData: reg.ApplicationData}
}

// stock is a participant without a connection to the coordinator. It has a database with a fence table, and is served
// over HTTP and gRPC.
type stock struct {
	db    *sql.DB
	fence *fence.Fence
	// web and rpc are the addresses of the HTTP and gRPC servers. While down is set, the calls fail.
	web, rpc string
	down     atomic.Bool
}

func newStock(t *testing.T) *stock {
	s := &stock{}
	var err error
	s.db, err = sql.Open("sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.db.Close()) })
	ddl, err := os.ReadFile("../../../script/client/tcc/db/sqlite.sql")
	require.NoError(t, err)
	_, err = s.db.Exec(string(ddl) + "; CREATE TABLE stock (free INT, reserved INT, sold INT); INSERT INTO stock VALUES (10, 0, 0)")
	require.NoError(t, err)
	s.fence, err = fence.New(s.db, "")
	require.NoError(t, err)
	s.serveHTTP(t)
	s.serveGRPC(t)
	return s
}

func (s *stock) serveHTTP(t *testing.T) {
	handler := barrier.Handler(s.fence, func(tx *sql.Tx, b barrier.Barrier, r *http.Request) error {
		var want struct{ Count int }
		if err := json.NewDecoder(r.Body).Decode(&want); err != nil {
			return barrier.Refuse(err)
		}
		return move(tx, b.Op, want.Count)
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.down.Load() {
			http.Error(w, "out of order", http.StatusBadGateway)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.web = server.URL
}

// move is the business logic of all three operations.
func move(tx *sql.Tx, op barrier.Op, n int) error {
	statement := map[barrier.Op]string{
		barrier.Try:     "UPDATE stock SET free = free - ?1, reserved = reserved + ?1 WHERE free >= ?1",
		barrier.Confirm: "UPDATE stock SET reserved = reserved - ?1, sold = sold + ?1",
		barrier.Cancel:  "UPDATE stock SET reserved = reserved - ?1, free = free + ?1",
	}[op]
	result, err := tx.Exec(statement, n)
	if err != nil {
		return err
	}
	if changed, err := result.RowsAffected(); err != nil || changed == 0 {
		return errors.Join(err, barrier.Refuse(errors.New("not enough in stock: só poucas")))
	}
	return nil
}

func (s *stock) serveGRPC(t *testing.T) {
	method := func(op barrier.Op) grpc.MethodDesc {
		return grpc.MethodDesc{MethodName: string(op), Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			var want wrapperspb.Int64Value
			if err := decode(&want); err != nil {
				return nil, err
			}
			if s.down.Load() {
				return nil, status.Error(codes.Unavailable, "out of order")
			}
			if _, bounded := ctx.Deadline(); op != barrier.Try && !bounded {
				return nil, status.Error(codes.Internal, "the caller's time-out did not come along")
			}
			md, _ := metadata.FromIncomingContext(ctx)
			b, err := barrier.FromMetadata(md)
			if err != nil {
				return nil, status.Error(codes.InvalidArgument, err.Error())
			}
			err = b.Do(ctx, s.fence, func(tx *sql.Tx) error { return move(tx, b.Op, int(want.Value)) })
			switch {
			case err == nil:
				return wrapperspb.String(b.XID + " " + b.Action), nil
			case barrier.Never(err):
				return nil, status.Error(codes.Aborted, err.Error())
			}
			return nil, err
		}}
	}
	server := grpc.NewServer()
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "shop.Stock", HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{method(barrier.Try), method(barrier.Confirm), method(barrier.Cancel)}}, nil)
	s.rpc = runGRPCServer(t, server)
}

// runGRPCServer runs server on a free port until the test ends, and returns its address.
func runGRPCServer(t *testing.T, server *grpc.Server) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	t.Cleanup(func() {
		server.Stop()
		// A test that makes no gRPC call may end before Serve has started.
		if err := <-done; !errors.Is(err, grpc.ErrServerStopped) {
			assert.NoError(t, err)
		}
	})
	return listener.Addr().String()
}

func (s *stock) numbers(t *testing.T) (numbers [3]int) {
	t.Helper()
	require.NoError(t, s.db.QueryRow("SELECT free, reserved, sold FROM stock").Scan(&numbers[0], &numbers[1], &numbers[2]))
	return numbers
}

func overHTTP(s *stock, n int) remote.Call {
	return remote.Call{Try: s.web + "/try", Confirm: s.web + "/confirm", Cancel: s.web + "/cancel", Body: fmt.Appendf(nil, `{"count":%d}`, n)}
}

func overGRPC(s *stock, n int) remote.Call {
	body, err := proto.Marshal(wrapperspb.Int64(int64(n)))
	if err != nil {
		panic(err)
	}
	base := "grpc://" + s.rpc + "/shop.Stock/"
	return remote.Call{Try: base + "try", Confirm: base + "confirm", Cancel: base + "cancel", Body: body}
}

const theXID = "tc:8091:42"

// A plain HTTP or gRPC service must handle every sequence of calls that the coordinator's requests can cause.
func TestParticipantsWithoutAClient(t *testing.T) {
	for name, call := range map[string]func(*stock, int) remote.Call{"HTTP": overHTTP, "gRPC": overGRPC} {
		t.Run(name, func(t *testing.T) {
			s := newStock(t)
			reg := &registry{}
			p, err := remote.Register(t.Context(), reg, remote.Config{Name: "orders"})
			require.NoError(t, err)
			defer p.Close()
			ctx := xid.NewContext(t.Context(), theXID)
			commit := func() (protocol.BranchStatus, error) { return reg.resource.Commit(t.Context(), reg.last()) }
			rollback := func() (protocol.BranchStatus, error) { return reg.resource.Rollback(t.Context(), reg.last()) }

			answer, err := p.Call(ctx, call(s, 3))
			require.NoError(t, err)
			if name == "gRPC" {
				var text wrapperspb.StringValue
				require.NoError(t, proto.Unmarshal(answer, &text))
				assert.Equal(t, theXID+" orders", text.Value)
			}
			assert.Equal(t, [3]int{7, 3, 0}, s.numbers(t))
			for range 2 { // the commit request arrives twice
				status, err := commit()
				require.NoError(t, err)
				assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
			}
			assert.Equal(t, [3]int{7, 0, 3}, s.numbers(t))
			status, err := rollback()
			assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedUnretryable, status, "it was confirmed")
			assert.ErrorIs(t, err, remote.ErrRefused)
			assert.ErrorContains(t, err, "the other way")

			_, err = p.Call(ctx, call(s, 2))
			require.NoError(t, err)
			s.down.Store(true)
			status, err = rollback()
			assert.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, status)
			assert.ErrorContains(t, err, "out of order")
			s.down.Store(false)
			for range 2 {
				status, err = rollback()
				require.NoError(t, err)
				assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			}
			assert.Equal(t, [3]int{7, 0, 3}, s.numbers(t))

			_, err = p.Call(ctx, call(s, 8))
			assert.ErrorIs(t, err, remote.ErrRefused)
			assert.ErrorContains(t, err, "not enough in stock: só poucas")
			status, err = rollback() // a cancel without a try
			require.NoError(t, err)
			assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			assert.Equal(t, [3]int{7, 0, 3}, s.numbers(t))
		})
	}
}

func TestATryThatComesLateIsRefused(t *testing.T) {
	s := newStock(t)
	reg := &registry{}
	held := make(chan struct{})
	arrived := make(chan struct{}, 3)
	late := make(chan int, 3)
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // simulates a network that delays the try
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get(barrier.HeaderOp) == "try" {
			arrived <- struct{}{}
			<-held
		}
		onward, _ := http.NewRequest(http.MethodPost, s.web+r.URL.Path, strings.NewReader(string(body)))
		onward.Header = r.Header
		response, err := http.DefaultClient.Do(onward)
		if !assert.NoError(t, err) {
			return
		}
		w.WriteHeader(response.StatusCode)
		_ = response.Body.Close()
		if r.Header.Get(barrier.HeaderOp) == "try" {
			late <- response.StatusCode
		}
	}))
	defer slow.Close()
	defer http.DefaultClient.CloseIdleConnections()
	p, err := remote.Register(t.Context(), reg, remote.Config{Name: "orders"})
	require.NoError(t, err)
	defer p.Close()
	call := overHTTP(s, 3)
	call.Try = slow.URL + "/try"
	call.Cancel = slow.URL + "/cancel"
	failed := make(chan error, 1)
	go func() {
		_, err := p.Call(xid.NewContext(context.Background(), theXID), call)
		failed <- err
	}()
	<-arrived
	status, err := reg.resource.Rollback(t.Context(), reg.last())
	require.NoError(t, err)
	assert.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
	assert.ErrorIs(t, <-failed, action.ErrRolledBack, "the caller does not wait for it")
	close(held)
	assert.Equal(t, http.StatusConflict, <-late)
	assert.Equal(t, [3]int{10, 0, 0}, s.numbers(t))
}

// service is a fake HTTP transport that responds to a client's requests without a network.
type service func(*http.Request) (status int, header http.Header, err error)

func (s service) RoundTrip(r *http.Request) (*http.Response, error) {
	status, header, err := s(r)
	if err != nil {
		return nil, err
	}
	return &http.Response{Status: fmt.Sprint(status, " ", http.StatusText(status)), StatusCode: status, Header: header, Body: http.NoBody, Request: r}, nil
}

func TestRepetitionTimeAndPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		flaky := service(func(r *http.Request) (int, http.Header, error) {
			if r.URL.Path == "/moved" {
				return http.StatusFound, http.Header{"Location": {"/elsewhere"}}, nil
			}
			if calls.Add(1)%3 != 0 {
				<-r.Context().Done() // hangs until the caller gives up
				return 0, nil, r.Context().Err()
			}
			return http.StatusOK, nil, nil
		})
		reg := &registry{}
		forbidden := ""
		p, err := remote.Register(t.Context(), reg, remote.Config{
			Name: "orders", Client: &http.Client{Transport: flaky}, TryTimeout: time.Minute,
			Retry: tcc.Retry{Attempts: 3, Wait: time.Millisecond},
			Allow: func(u *url.URL) error {
				if u.Path == forbidden {
					return errors.New("not ours")
				}
				return nil
			},
		})
		require.NoError(t, err)
		defer p.Close()
		ctx := xid.NewContext(t.Context(), theXID)
		call := remote.Call{Try: "http://stock/try", Confirm: "http://stock/confirm", Cancel: "http://user:secret@stock/cancel"}
		for _, forbidden = range []string{"/try", "/confirm", "/cancel"} {
			_, err = p.Call(ctx, call)
			require.ErrorContains(t, err, "not ours")
			require.NotContains(t, err.Error(), "secret")
			require.Empty(t, reg.branches, "nobody could end such a branch")
		}
		forbidden = ""
		_, err = p.Call(ctx, call)
		assert.ErrorIs(t, err, context.DeadlineExceeded, "a try is made once")
		calls.Store(0)
		status, err := reg.resource.Commit(t.Context(), reg.last())
		require.NoError(t, err)
		assert.Equal(t, protocol.BranchPhaseTwoCommitted, status)
		assert.EqualValues(t, 3, calls.Load())
		forbidden = "/cancel"
		_, err = reg.resource.Rollback(t.Context(), reg.last())
		require.ErrorContains(t, err, "not ours")
		assert.NotContains(t, err.Error(), "secret")
		forbidden = ""

		call.Try = "http://stock/moved"
		_, err = p.Call(ctx, call)
		assert.ErrorContains(t, err, "302", "a redirect is no yes, and is not followed")
	})
}

func TestWhatIsMalformedIsRefused(t *testing.T) {
	reg := &registry{}
	_, err := remote.Register(t.Context(), reg, remote.Config{Name: strings.Repeat("x", 65)})
	assert.ErrorContains(t, err, "64")
	_, err = remote.Register(t.Context(), reg, remote.Config{})
	assert.ErrorContains(t, err, "Name")
	p, err := remote.Register(t.Context(), reg, remote.Config{Name: "orders"})
	require.NoError(t, err)
	defer p.Close()
	good := remote.Call{Try: "http://a", Confirm: "http://a", Cancel: "grpc://a/b.C/D"}
	for want, spoil := range map[string]func(*remote.Call){
		"Try":     func(c *remote.Call) { c.Try = "" },
		"scheme":  func(c *remote.Call) { c.Confirm = "file:///etc/passwd" },
		"no host": func(c *remote.Call) { c.Cancel = "https:///x" },
	} {
		call := good
		spoil(&call)
		_, err := p.Call(xid.NewContext(t.Context(), theXID), call)
		assert.ErrorContains(t, err, want)
	}
	assert.Empty(t, reg.branches)
	_, err = p.Call(t.Context(), good)
	assert.ErrorIs(t, err, tcc.ErrNoTransaction)
}

// A response that is not a successful gRPC response must cause an error that describes the problem.
func TestAnswersThatAreNotGRPC(t *testing.T) {
	for want, answer := range map[string]func(w http.ResponseWriter){
		"404":             func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotFound) },
		"without a gRPC":  func(w http.ResponseWriter) {},
		"no gRPC message": func(w http.ResponseWriter) { w.Header().Set("Grpc-Status", "0") },
		"compressed":      func(w http.ResponseWriter) { w.Header().Set("Grpc-Status", "0"); _, _ = w.Write([]byte{1, 0, 0, 0, 0}) },
		"exactly one gRPC message": func(w http.ResponseWriter) {
			w.Header().Set("Grpc-Status", "0")
			_, _ = w.Write([]byte{0, 0, 0, 0, 9, 1})
		},
		"status 7: a%zzdb": func(w http.ResponseWriter) {
			w.Header().Set("Grpc-Status", "7")
			w.Header().Set("Grpc-Message", "a%zzdb")
		},
		"more than 4194304": func(w http.ResponseWriter) { _, _ = w.Write(make([]byte, 4<<20+1)) },
		"status 5: not found": func(w http.ResponseWriter) {
			w.Header().Set("Grpc-Status", "5")
			w.Header().Set("Grpc-Message", "not%20found")
		},
	} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { answer(w) }))
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		p, err := remote.Register(t.Context(), &registry{}, remote.Config{Name: "orders"})
		require.NoError(t, err)
		target := strings.Replace(server.URL, "http", "grpc", 1) + "/a.B/C"
		_, err = p.Call(xid.NewContext(t.Context(), theXID), remote.Call{Try: target, Confirm: target, Cancel: target})
		assert.ErrorContains(t, err, want)
		assert.NotErrorIs(t, err, remote.ErrRefused)
		p.Close()
		server.Close()
	}
}

// A 409 response is a refusal even if its body exceeds the size limit.
func TestALongRefusal(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		_, _ = w.Write(make([]byte, 5<<20))
	}))
	defer server.Close()
	p, err := remote.Register(t.Context(), &registry{}, remote.Config{Name: "orders"})
	require.NoError(t, err)
	defer p.Close()
	_, err = p.Call(xid.NewContext(t.Context(), theXID), remote.Call{Try: server.URL, Confirm: server.URL, Cancel: server.URL})
	assert.ErrorIs(t, err, remote.ErrRefused)
}
