// Package driver is the runtime that both saga engines share. It activates, runs, releases and recovers sagas, retries
// writes to the log, guards calls of application code, and reports to the coordinator. It does not decide what a saga
// does next. Applications use package saga.
package driver
