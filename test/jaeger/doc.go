// Package jaeger tests that transactions are seen in a real Jaeger.
//
// Its job is to send the SDK's spans over OTLP, and look for the whole trace. make neighbours runs it, and compiles
// Jaeger the first time.
package jaeger
