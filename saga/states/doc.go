// Package states runs state machines: it logs the steps that saga/machine decides, and calls their services, scripts
// and nested machines. Applications use package saga.
package states
