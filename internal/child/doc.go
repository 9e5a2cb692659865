// Package child runs a program as a process of its own, for as long as its owner
// wants and not longer.
//
// Its job is to start a program and wait until it answers, kill it, start it again, end it.
package child
