package remote

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/rm/tcc/barrier"
)

// grpcHeaderSize is the size of the header before each gRPC message: one byte for the compression flag, and four for the
// length.
//
// A unary call is just one message in each direction, so this package implements it with the HTTP/2 client of net/http.
// grpc-go would be larger than all the rest of the SDK.
const grpcHeaderSize = 5

// gRPC status codes. A participant refuses a call with ABORTED, the same convention as in the DTM transaction manager.
const (
	statusOK      = 0
	statusAborted = 10
)

// invokeGRPC sends c.Body as a unary gRPC call, and returns the response message.
// The call's metadata is set from b, and tells the participant which branch and TCC
// operation it is for.
func (p *Participants) invokeGRPC(ctx context.Context, u *url.URL, b barrier.Barrier, c Call) ([]byte, error) {
	message := make([]byte, grpcHeaderSize, grpcHeaderSize+len(c.Body))
	binary.BigEndian.PutUint32(message[1:], uint32(len(c.Body)))
	message = append(message, c.Body...)
	target := *u
	target.Scheme = "https"
	if u.Scheme == "grpc" {
		target.Scheme = "http"
	}
	if u.Scheme == "grpc" && !p.cfg.DirectGRPC {
		var err error
		ctx, err = withTunnelProxy(ctx, u)
		if err != nil {
			return nil, err
		}
	}

	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	b.Set(r.Header)
	r.Header.Set("Content-Type", "application/grpc")
	r.Header.Set("Te", "trailers")
	if deadline, ok := ctx.Deadline(); ok {
		const maxTimeoutMillis = 99_999_999 // gRPC allows at most eight digits
		millis := min(max(time.Until(deadline).Milliseconds(), 1), maxTimeoutMillis)
		r.Header.Set("Grpc-Timeout", fmt.Sprintf("%dm", millis))
	}

	response, body, err := exchange(p.grpcClient, r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answered %s, which no gRPC server does: %s", response.Status, formatReason(body))
	}
	if err := grpcStatus(response); err != nil {
		return nil, err
	}
	return unframe(body)
}

// grpcStatus converts the response's gRPC status to an error, or to nil for OK. The status is normally in the trailers,
// but a response without a body has it in the headers.
func grpcStatus(r *http.Response) error {
	codeText := r.Trailer.Get("Grpc-Status")
	message := r.Trailer.Get("Grpc-Message")
	if codeText == "" {
		codeText = r.Header.Get("Grpc-Status")
		message = r.Header.Get("Grpc-Message")
	}
	code, err := strconv.Atoi(codeText)
	if err != nil {
		return fmt.Errorf("it answered without a gRPC status: %q", codeText)
	}
	if plain, err := url.PathUnescape(message); err == nil {
		message = plain
	}
	switch code {
	case statusOK:
		return nil
	case statusAborted:
		return fmt.Errorf("%w: %s", ErrRefused, formatReason([]byte(message)))
	}
	return fmt.Errorf("it answered with gRPC status %d: %s", code, formatReason([]byte(message)))
}

// unframe returns the single gRPC message in a response body, without its header.
func unframe(body []byte) ([]byte, error) {
	switch {
	case len(body) < grpcHeaderSize:
		return nil, fmt.Errorf("it answered with %d bytes, which is no gRPC message", len(body))
	case body[0] != 0:
		return nil, errors.New("it answered with a compressed gRPC message, which was not asked for")
	case uint64(binary.BigEndian.Uint32(body[1:])) != uint64(len(body)-grpcHeaderSize):
		return nil, errors.New("it did not answer with exactly one gRPC message")
	}
	return body[grpcHeaderSize:], nil
}
