// Package grpc carries Seata's frames over gRPC.
//
// A [Carrier] serves SeataService.sendRequest on one HTTP/2 connection. It presents each stream as a net.Conn of
// version 1 frames, which package rpc uses like any other. Every other call gets an error status.
//
// A message of the stream is a GrpcMessageProto, the frame's fields under other
// names:
//
//	int32 id = 1; int32 messageType = 2; map<string, string> headMap = 3; bytes body = 4;
//
// The body's codec and compressor are the keys codec-type and compress-type of
// the head map, in decimal digits.
//
// Java's Seata client sends HTTP/2 that no gRPC server would take: its stream
// begins with the header fields of an answer and names no method
// (GrpcEncoder, which both of its ends share). And it reads a message only if it
// comes whole in one DATA frame (GrpcDecoder). So this package works on the
// frames of HTTP/2 itself.
package grpc
