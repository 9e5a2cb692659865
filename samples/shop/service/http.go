package service

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao"
)

// The HTTP statuses with which a service reports an error. Success is 200.
const (
	// StatusRefused means that the request was refused for a business reason, which is in the body. Nothing has
	// changed, or the changes are being undone.
	StatusRefused = http.StatusConflict
	// StatusFailed means that the request has failed, but may succeed later. Nothing has changed, or the changes are
	// being undone.
	StatusFailed = http.StatusServiceUnavailable
	// StatusUnknown means that the outcome is unknown. The request may have succeeded.
	StatusUnknown = http.StatusInternalServerError

	maxBodyBytes = 1 << 16
)

// HTTP carries calls as POST requests with JSON bodies. It is a Transport.
type HTTP struct{}

// Serve implements Transport.
func (HTTP) Serve(ctx context.Context, q *qiao.App, address string, own Calls) error {
	mux := http.NewServeMux()
	publish(mux, "/take", own.Take)
	publish(mux, "/putBack", own.PutBack)
	publish(mux, "/debit", own.Debit)
	publish(mux, "/refund", own.Refund)
	publish(mux, "/award", own.Award)
	publish(mux, "/revoke", own.Revoke)
	// The Middleware lets the handlers take part in the caller's transaction.
	return serve(ctx, address, q.Middleware(mux))
}

// Dial implements Transport.
func (HTTP) Dial(_ context.Context, q *qiao.App, to Addresses) (Calls, func() error, error) {
	base := http.DefaultTransport.(*http.Transport).Clone()
	base.MaxIdleConnsPerHost = 256 // for many orders at once
	// The Transport sends the global transaction along with each call.
	httpClient := &http.Client{Transport: q.Transport(base)}
	closeConns := func() error { base.CloseIdleConnections(); return nil }
	return Calls{
		Take:    newRemoteCall[Taking](httpClient, "http://"+to.Stock+"/take"),
		PutBack: newRemoteCall[Taking](httpClient, "http://"+to.Stock+"/putBack"),
		Debit:   newRemoteCall[Debit](httpClient, "http://"+to.Account+"/debit"),
		Refund:  newRemoteCall[Debit](httpClient, "http://"+to.Account+"/refund"),
		Award:   newRemoteCall[Award](httpClient, "http://"+to.Points+"/award"),
		Revoke:  newRemoteCall[Award](httpClient, "http://"+to.Points+"/revoke"),
	}, closeConns, nil
}

// serveCustomers accepts orders from customers. It always uses HTTP, whichever transport the services use between
// themselves.
func serveCustomers(ctx context.Context, address string, place func(context.Context, Order) error) error {
	mux := http.NewServeMux()
	publish(mux, "/orders", func(ctx context.Context, o Order) error {
		if err := o.check(); err != nil {
			return err
		}
		return place(ctx, o)
	})
	return serve(ctx, address, mux)
}

// publish registers an HTTP handler that decodes the JSON body and passes it to do. It registers nothing if do is nil.
func publish[T any](mux *http.ServeMux, path string, do func(context.Context, T) error) {
	if do == nil {
		return
	}
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var argument T
		if err := json.NewDecoder(io.LimitReader(r.Body, maxBodyBytes)).Decode(&argument); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if err := do(r.Context(), argument); err != nil {
			writeError(w, err)
		}
	})
}

// writeError writes the HTTP response for an error.
func writeError(w http.ResponseWriter, err error) {
	text := err.Error()
	status := StatusFailed
	if refusal := RefusalIn(err); refusal != nil && !errors.Is(err, qiao.ErrHeuristic) {
		// A refusal promises that the order is undone. The condition excludes ErrHeuristic, which means that a part of
		// the order remains.
		text = refusal.Error()
		status = StatusRefused
	} else if outcomeUnknown(err) {
		status = StatusUnknown
	}
	http.Error(w, text, status)
}

// newRemoteCall returns a function that calls a handler registered by publish. A refusal in the response is converted back to
// its error value.
func newRemoteCall[T any](httpClient *http.Client, url string) func(context.Context, T) error {
	return func(ctx context.Context, argument T) error {
		body, err := json.Marshal(argument)
		if err != nil {
			return err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return err
		}
		resp, err := httpClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			return nil
		}
		text, err := io.ReadAll(io.LimitReader(resp.Body, maxBodyBytes))
		if err != nil {
			return err
		}
		reason := string(bytes.TrimSpace(text))
		if resp.StatusCode == StatusRefused {
			if refusal := Refusal(reason); refusal != nil {
				return refusal
			}
		}
		return fmt.Errorf("%s: %s: %s", url, resp.Status, reason)
	}
}

// serve runs an HTTP server on address until ctx ends, and then waits for the running requests.
func serve(ctx context.Context, address string, handler http.Handler) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	stopped := make(chan error, 1)
	stop := context.AfterFunc(ctx, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		stopped <- server.Shutdown(ctx)
	})
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		stop()
		return err
	}
	return <-stopped
}
