// Package child runs programs as child processes that do not outlive their parent. Tests, samples and the load
// generator use it to start servers, and to crash and restart them.
//
// Start with [Process], which starts a program, waits until it is ready, and kills or stops it. [Ports] reserves TCP
// ports for such programs, and [Isolated] runs a command in a private network namespace.
package child
