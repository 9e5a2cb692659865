package meta

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// A trigger is row-local if it reads and writes nothing but the row that fired it:
// no table, sequence, clock or setting. An example is "SET NEW.total = NEW.price *
// NEW.quantity". AT can accept such a trigger after a trial undo, in which phase one
// tries out the rollback of a change, because the trigger behaves the same in the
// real rollback.
//
// Recognizing a row-local trigger needs no parser, only an allowlist of words with which nothing else can be expressed.
// If the body has any other word, the user must declare the trigger as trusted.
var (
	localWords = strings.Fields(`= := . , ; ( ) < > ! + - * / % | & ^ ~ new old begin end declare default null true false
		is as escape both leading trailing for int integer bigint smallint text boolean bool real double precision`)
	// localCalls are the allowed words that may also be followed by a parenthesis.
	localCalls = strings.Fields(`if elseif then else case when and or not in like between cast char varchar decimal numeric
		coalesce nullif lower upper trim ltrim rtrim length substr substring concat concat_ws abs round floor ceil`)
)

// A trigger is read-only if it calls no function outside of the allowlist and readingCalls, and contains none of
// writingWords.
var (
	readingCalls = strings.Fields("current_setting now exists count sum min max where select")
	writingWords = strings.Fields("insert update delete replace merge truncate copy call do execute notify create alter drop refresh")
)

// beforeStatement lists the tokens that may precede an assignment.
var beforeStatement = strings.Fields("; , begin then else loop set")

// analyze consumes a trigger's body, which is a stream of lower-case tokens. It sets
// these fields of the trigger: Local, ReadOnly, Assigns (the columns that it
// assigns) and stamps (the columns that it always sets to the current time). Such an
// assignment of the time does not keep a trigger from being row-local.
//
// The argument always must be true only if the trigger fires for every row that is
// written. Otherwise no column counts as stamped.
func (trig *trigger) analyze(b *triggerBody, t *schema.Table, always bool) {
	trig.Local = true
	// Start by assuming that the trigger is read-only, but only if the text is
	// reliably tokenized and looks like a trigger's body.
	trig.ReadOnly = b.tokensReliable && (slices.Contains(b.rest, "begin") || slices.Contains(b.rest, "new"))
	variables := b.declaredVariables()
	depth := 0       // the number of open IF and CASE blocks
	parentheses := 0 // the number of open parentheses
	last := ";"      // the previous token
	for len(b.rest) > 0 {
		// Record an assignment to a column. Skip it entirely if it always sets the current time.
		if parentheses == 0 && slices.Contains(beforeStatement, last) {
			ahead := *b
			if column, ok := ahead.takeAssignmentTarget(); ok {
				trig.Assigns = append(trig.Assigns, column)
				unconditional := always && depth == 0
				if unconditional && b.takeClock(&ahead) && ahead.takeAssignmentEnd() {
					trig.stamps = append(trig.stamps, column)
					b.rest = ahead.rest
					continue
				}
			}
		}

		// Check the next token against the allowlists.
		token := b.rest[0]
		word := strings.TrimSuffix(token, "(")
		if !b.takeLocal(t, variables) {
			trig.Local = false
			called := strings.HasSuffix(token, "(") || len(b.rest) > 0 && b.rest[0] == "("
			mayWrite := called || slices.Contains(writingWords, token)
			if mayWrite && !slices.Contains(readingCalls, word) {
				trig.ReadOnly = false
			}
		}

		// Track the nesting, and whether later statements are certain to run.
		switch {
		case (word == "if" || word == "case") && last != "end":
			depth++
		case word == "end":
			depth--
			always = always && depth >= 0
		case word == "return", word == "ignore", word == "begin" && depth > 0, word == "exception" && last != "raise": // Later statements may be skipped.
			always = false
		case word == "from" && parentheses == 0: // an assignment may be a query without the word SELECT
			trig.Local = false
		case word == ")":
			parentheses--
		}
		if strings.HasSuffix(token, "(") {
			parentheses++
		}
		last = token
	}
}

// takeAssignmentEnd reports whether an assignment ends here, and consumes the semicolon or comma if there is one.
func (b *triggerBody) takeAssignmentEnd() bool {
	return len(b.rest) == 0 || b.takeOneOf(";", ",")
}

// takeLocal consumes at least one token, and reports whether the consumed tokens are allowed in a row-local trigger.
func (b *triggerBody) takeLocal(t *schema.Table, variables []string) bool {
	if b.take("new", ".") || b.take("old", ".") {
		name, _ := b.takeName()
		_, found := t.Column(name) // a name that is not a column may call a function on the row
		return found || name == "" && b.take("*")
	}
	if b.take("::") {
		_, ok := b.takeName()
		return ok
	}
	if b.takeWords("distinct from") {
		return true
	}

	token := b.next()
	word := token
	beforeParenthesis := len(b.rest) > 0 && b.rest[0] == "("
	called := beforeParenthesis && (token[0] == '"' || bodyWord.MatchString(token))
	if token != "(" && strings.HasSuffix(token, "(") { // in MySQL, the parenthesis is part of a function's token
		word = token[:len(token)-1]
		called = true
	}
	doubleQuotedString := token[0] == '"' && !strings.Contains(b.quotes, `"`) && !called
	switch {
	case token[0] == '\'', doubleQuotedString:
		// A string is allowed unless the database may interpret it as the current time or date.
		return !containsFold([]string{"now", "today", "tomorrow", "yesterday"}, token[1:len(token)-1])
	case word == "replace": // REPLACE is a function, but also a statement
		return called
	case isNumber(token), slices.Contains(localCalls, word), slices.Contains(b.calls, word):
		return true
	}
	return !called && (slices.Contains(localWords, word) || slices.Contains(b.words, word) || slices.Contains(variables, word))
}

// declaredVariables returns the names of the declared variables. These are the names that follow DECLARE, or that start a
// further declaration before the first BEGIN.
func (b *triggerBody) declaredVariables() (names []string) {
	begin := slices.Index(b.rest, "begin")
	for i := 1; i < len(b.rest); i++ {
		afterDeclare := b.rest[i-1] == "declare"
		furtherDeclaration := b.rest[i-1] == ";" && i < begin
		if afterDeclare || furtherDeclaration {
			names = append(names, b.rest[i])
		}
	}
	return names
}
