// Package migrate rewrites programs that use seata-go, so that they use this SDK.
//
// Its job is to find the calls of seata-go in a tree of Go modules, replace those that have a counterpart, and tell
// what a person has to do about the others.
//
// Files are edited as text, at the places that the syntax tree gives, so that comments,
// formatting, line ends and byte-order marks stay. Types come from go/types, which sees the
// source of the tree, and small declarations of seata-go in stubs.txtar in place of its modules:
// nothing is compiled or downloaded, and a program that does not compile is rewritten, too.
package migrate
