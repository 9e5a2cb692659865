package grpc

import (
	"context"
	"errors"
	"io"

	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/qiao-tx/qiao/client/carry"
)

// clientStream wraps a client's stream to collect the receipt, which lists the called service's work. It takes a
// provisional receipt from the headers when the first message arrives, and the final receipt from the trailers when the
// stream ends.
type clientStream struct {
	gogrpc.ClientStream
	call *carry.Outgoing
	// callerErr is the Err method of the caller's context.
	callerErr func() error
	// singleReply is true if the server sends only one message.
	singleReply bool
	// begun is true once RecvMsg has been called. ended is true once the call's result is final.
	begun, ended bool
}

func (s *clientStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	midStream := s.begun && err == nil
	if s.ended || midStream {
		return err
	}

	// This is the first message, or the end of the stream.
	receivedBefore := s.begun
	s.begun = true
	s.ended = err != nil || s.singleReply
	if err != nil && !errors.Is(err, io.EOF) {
		if receivedBefore && errors.Is(s.callerErr(), context.Canceled) {
			// The caller has cancelled because it needs no more messages. That does not fail the call.
			return err
		}
		return s.call.Done(err, s.Trailer())
	}

	header, _ := s.Header()
	var trailer metadata.MD
	if s.ended {
		trailer = s.Trailer()
	}
	if refused := s.call.Done(nil, header, trailer); refused != nil {
		s.ended = true
		return refused
	}
	return err
}

// serverStream wraps a server's stream, so that its context carries the transaction. It adds a provisional receipt to
// the headers when the handler sends them or its first message. It never sends headers only for the receipt, because
// that would keep gRPC from retrying the call.
type serverStream struct {
	gogrpc.ServerStream
	context func() context.Context
	// beforeSend adds the provisional receipt to the headers. Only its first call has an effect.
	beforeSend func()
}

func (s serverStream) Context() context.Context { return s.context() }

func (s serverStream) SendHeader(md metadata.MD) error {
	s.beforeSend()
	return s.ServerStream.SendHeader(md)
}

func (s serverStream) SendMsg(m any) error {
	s.beforeSend()
	return s.ServerStream.SendMsg(m)
}
