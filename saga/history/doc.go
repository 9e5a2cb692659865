// Package history indexes the log of a saga in code for a replay: which row belongs to which action of the function, in
// which order the results arrived, where the function departs from the log, and what is left to undo. The package is
// pure.
//
// An action is identified by its path: "3" is the function's third action, and "3.1.2" the second action of the first
// branch of the group at 3.
package history
