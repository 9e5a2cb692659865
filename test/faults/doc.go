// Package faults kills real processes in the middle of real transactions.
//
// The tests run a bank on two databases, with a coordinator, a transaction manager and two resource managers as
// separate processes. They kill or stop one of the processes, or a database, at a named step of a transaction. They
// then check that the total amount of money is unchanged, that every transaction ended, and that no caller was told the
// opposite of the actual outcome.
package faults
