// Package testenv gives tests real servers, and decides which tier a test belongs to (see Integration).
//
// A database server starts once for each test process, or is shared by make integration. Each test gets a fresh database
// on it, and nothing outlives the process.
package testenv
