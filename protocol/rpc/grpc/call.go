package grpc

import (
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// servedMethod is the path of the only gRPC method that is served.
const servedMethod = "/org.apache.seata.protocol.protobuf.SeataService/sendRequest"

// contentType is the prefix of all gRPC content types.
const contentType = "application/grpc"

// handleHeaders handles a HEADERS frame. The frame either opens a new stream, or ends the client's side of an open
// stream. The caller must hold c.mu.
func (c *Carrier) handleHeaders(f *http2.MetaHeadersFrame) error {
	if s := c.streams[f.StreamID]; s != nil {
		if !f.StreamEnded() {
			return http2.ConnectionError(http2.ErrCodeProtocol)
		}
		s.endOfStream()
		return c.err
	}
	if f.StreamID%2 == 0 { // in HTTP/2, the streams that a client opens have odd ids
		return http2.ConnectionError(http2.ErrCodeProtocol)
	}
	if f.StreamID <= c.lastStreamID {
		return c.err // a late frame of a stream that has already ended
	}
	c.lastStreamID = f.StreamID
	if c.goAwayQueued || c.activeStreams >= c.options.MaxStreams {
		c.queueControlFrames(func() error { return c.framer.WriteRSTStream(f.StreamID, http2.ErrCodeRefusedStream) })
		return c.err
	}
	if f.Truncated {
		c.refuse(f, "431", codeResourceExhausted, fmt.Sprintf("header fields of more than %d bytes", maxHeaderBytes))
		return c.err
	}
	httpStatus, grpcStatus, text := validateCall(f)
	if httpStatus != "" {
		c.refuse(f, httpStatus, grpcStatus, text)
		return c.err
	}
	c.accept(f)
	return c.err
}

// validateCall checks the headers of a new stream. If the call must be refused, it
// returns an HTTP status, a gRPC status and an explanation. Otherwise httpStatus is
// "".
//
// Seata's Java client deviates from gRPC: it opens its stream with response headers,
// which have :status and name no method. Such a request is accepted without a check
// of its method and path.
func validateCall(f *http2.MetaHeadersFrame) (httpStatus string, grpcStatus statusCode, text string) {
	path := f.PseudoValue("path")
	isJavaClient := f.PseudoValue("status") != ""
	var mediaType, encoding string
	for _, h := range f.RegularFields() {
		switch h.Name {
		case "content-type":
			mediaType = h.Value
		case "grpc-encoding":
			encoding = h.Value
		}
	}
	switch {
	case !isGRPCContentType(mediaType):
		return "415", codeInvalidArgument, fmt.Sprintf(
			"content-type %q; over HTTP/2 this port serves gRPC, application/grpc; health and metrics are on HTTP/1.1", mediaType)
	case !isJavaClient && f.PseudoValue("method") != "POST":
		return "405", codeUnimplemented, fmt.Sprintf("method %q; gRPC uses POST", f.PseudoValue("method"))
	case !isJavaClient && path != servedMethod:
		return "200", codeUnimplemented, fmt.Sprintf("unknown method %s; this server has %s", path, servedMethod)
	case encoding != "" && encoding != "identity":
		return "200", codeUnimplemented, fmt.Sprintf(
			"grpc-encoding %q; use identity, and the key %s of headMap to compress bodies", encoding, keyCompressor)
	}
	return "", 0, ""
}

// isGRPCContentType reports whether value is application/grpc+proto, or application/grpc with optional parameters.
func isGRPCContentType(value string) bool {
	suffix, ok := strings.CutPrefix(value, contentType)
	if !ok {
		return false
	}
	return suffix == "" || suffix == "+proto" || suffix[0] == ';'
}

// accept opens a stream, sends the response headers, and runs Options.Accept for the stream on a new goroutine. The
// caller must hold c.mu.
func (c *Carrier) accept(f *http2.MetaHeadersFrame) {
	s := &stream{carrier: c, id: f.StreamID, window: c.initialWindow}
	c.streams[s.id] = s
	c.activeStreams++
	c.updateIdleDeadline()
	c.queueFrames(func() error { return c.writeHeaders(s.id, false, ":status", "200", "content-type", contentType) })
	if f.StreamEnded() {
		s.endOfStream()
	}
	c.goroutines.Go(func() {
		c.options.Accept(s)
		_ = s.Close()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.activeStreams--
		c.updateIdleDeadline()
	})
}

// refuse rejects a call with a response that has only a status. The caller must hold c.mu.
func (c *Carrier) refuse(f *http2.MetaHeadersFrame, httpStatus string, grpcStatus statusCode, text string) {
	c.queueControlFrames(func() error {
		return c.writeHeaders(f.StreamID, true /* endStream */, ":status", httpStatus, "content-type", contentType,
			"grpc-status", strconv.Itoa(int(grpcStatus)), "grpc-message", encodeStatusMessage(text))
	})
	if !f.StreamEnded() {
		c.queueControlFrames(func() error { return c.framer.WriteRSTStream(f.StreamID, http2.ErrCodeNo) })
	}
}

// writeHeaders queues a HEADERS frame. fields holds alternating names and values. If endStream is set, the frame ends
// the stream. The caller must hold c.mu.
func (c *Carrier) writeHeaders(id uint32, endStream bool, fields ...string) error {
	c.headerBlock.Reset()
	for i := 0; i < len(fields); i += 2 {
		if err := c.headerEncoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}); err != nil {
			return err
		}
	}
	return c.framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID: id, BlockFragment: c.headerBlock.Bytes(), EndHeaders: true, EndStream: endStream,
	})
}
