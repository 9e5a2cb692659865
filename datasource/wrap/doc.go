// Package wrap provides the building blocks that the AT and XA modes share. Both modes are database/sql drivers that
// wrap the application's real driver, so both must call that driver in the way that database/sql would.
//
// Start with call.go, which has those calls ([ExecText], [Prepare], [Begin] and others). The package also provides rows
// with a close hook ([OwnedRows]), buffered rows ([KeptRows]), a small pool for a wrapper's internal statements
// ([OpenSidePool]), and the errors that both modes return.
package wrap
