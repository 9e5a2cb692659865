// Package code is the engine for sagas that are written as Go functions ("sagas in code"). Applications use it through
// package saga. It shares package driver and the log with the engine for state machines.
//
// The saga's function runs as a coroutine. Each step, timer or wait for a signal issues a command and yields. The
// engine logs the command, executes it, and resumes the coroutine with the result. After a crash, the engine replays
// the saga: it runs the function again from the start, and gives it the logged results in their original order. Undo
// functions are closures that the function creates, so a compensation after a crash also begins with a replay.
//
// Start reading at type run in run.go, which has the main loop. context.go defines the commands, coroutine.go schedules
// the coroutines, and end.go ends or undoes a saga. saga/DESIGN.md explains the design.
package code
