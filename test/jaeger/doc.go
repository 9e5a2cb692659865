// Package jaeger tests that traces of global transactions show up in a real Jaeger server.
//
// The test sends the SDK's spans over OTLP, and checks that Jaeger has the whole trace. "make neighbours" runs it, and
// compiles Jaeger on the first run.
package jaeger
