// Package code runs sagas that are Go functions. It runs a function as coroutines, replays it against its log, makes
// its calls, delivers its signals and undoes it. Applications use package saga.
package code
