// Package driver is the runtime that the two saga engines share: saga/states, which runs state machines, and saga/code,
// which runs sagas written in Go. The engines decide what a saga does next. The driver activates, runs, releases and
// recovers sagas, retries writes to the saga log, guards calls of application code, and reports to the coordinator.
// Applications use package saga instead.
//
// Start reading at [Driver] and [Life] in driver.go, and then follow a saga through run.go and recover.go.
// saga/DESIGN.md describes the log, leases and notices.
package driver
