// Package jaeger tests that transactions are seen in a real Jaeger.
//
// Job: send the SDK's spans over OTLP, and look for the whole trace.
// Owner: make neighbours, which compiles Jaeger the first time. The module is the tests' own.
// It must not know: how the SDK makes spans.
package jaeger
