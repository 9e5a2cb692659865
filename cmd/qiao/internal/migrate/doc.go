// Package migrate implements "qiao migrate", which rewrites programs that use seata-go so that they use Qiao's SDK. It
// finds the uses of seata-go in a directory tree of Go modules, replaces those that have a counterpart, and lists the
// rest as manual tasks. Start with [New], which returns a [Plan]. The replacements are in rules.go.
//
// Files are edited as text, at positions taken from the syntax tree. That preserves comments, formatting, line endings
// and byte-order marks.
//
// Type information comes from go/types. The type checker sees the tree's source code and, in place of seata-go's
// modules, the small stub declarations in stubs.txtar. Nothing is compiled or downloaded, and even a program that does
// not compile can be rewritten.
package migrate
