// Package expression evaluates the subset of Spring's expression language (SpEL) that Seata's state machines use, and
// the small Groovy scripts of a ScriptTask. Package saga/machine uses it for the inputs, outputs and conditions of
// states. Start reading at [Parse] and [ParseScript], which compile a text into a tree of closures.
//
// The prefix of a text determines its kind, as in Seata's DefaultExpressionResolver:
//
//   - $.… and any text without a leading $ is a SpEL expression.
//   - $Sequence.… asks for a new id.
//   - $Exception{…} matches an error by its class.
//
// Values have the types that internal/exactjson decodes to. So an expression gives the same result whether its
// variables were just computed or were read back from the log.
package expression
