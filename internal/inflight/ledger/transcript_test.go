package ledger

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// TestTranscripts runs the transcripts in testdata, which show the ledger's rules. Run it with -rewrite to regenerate
// their output.
//
// Each block creates a ledger in transaction 42 with one of these commands:
//
//	initiator          the scope of the code that began the transaction; its id is "me"
//	handler path=P     a handler's scope; its id is "me" unless id=ID is given
//	handler trail=T    the scope of a handler whose caller does not support receipts
//	next-attempt       the initiator of a retry of the previous block; orphaned=NAME names a call that caused an orphan
//
// The options checked, retry and forwarded=P set the fields of Config. The lines that follow are the steps:
//
//	mark, branch, unmarked, hand-on, seal, unseal
//	call A             begins the call A; options: name=NAME (by default A), key=KEY, type=TYPE, outlasts
//	relay A path=P     replaces the path of A, as a proxy does
//	verified A         A succeeds with receipt=(WORD,...), in the encoding of ext.Receipt; option: threw=EXCEPTION
//	unverified A, replayed A, withdrawn A, lost A, excused A
//	checkpoint         begins a checkpoint if one is due, and confirms it unless the option unconfirmed is given
//	confirm period=N   confirms a checkpoint
//	receipt, provisional, revocations [failed], periods, lost-call, stored-reply, hidden-error, names, activity
//
// The output has a line for each step that has a result. In a receipt such as "42 ?2. me:1", the path "2." is
// unverified and the scope "me" has one branch. Periods are v (verified), f (failed) or u (unverified).
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var previous *Ledger
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := script{ledger: New(parseConfig(t, d, previous)), calls: map[string]*Call{}}
			previous = &s.ledger
			var out strings.Builder
			for line := range strings.SplitSeq(d.Input, "\n") {
				command, args, err := datadriven.ParseLine(line)
				require.NoError(t, err, d.Pos)
				result := s.run(t, &datadriven.TestData{Pos: d.Pos, Cmd: command, CmdArgs: args})
				if result != "" {
					fmt.Fprintf(&out, "%s: %s\n", line, result)
				}
			}
			return out.String()
		})
	})
}

func TestCheckpointsAreLimited(t *testing.T) {
	l := New(&Config{ID: 1})
	sent := 0
	for range maxCheckpoints + 10 {
		var c Call
		l.AddCall(&c, &ext.Call{})
		l.Settle(&c, Reply{Outcome: Lost})
		if period, due := l.BeginCheckpoint(); due {
			sent++
			l.ConfirmCheckpoint(period)
		}
	}
	require.Equal(t, 64, sent)
	require.Len(t, l.Periods(), 65)
}

// parseConfig returns the Config for the command that begins a block. previous is the ledger of the block before.
func parseConfig(t *testing.T, d *datadriven.TestData, previous *Ledger) *Config {
	config := &Config{
		Call: ext.Call{
			XID:     "tc:8091:42",
			Path:    option(t, d, "path"),
			Trail:   option(t, d, "trail"),
			Checked: d.HasArg("checked"),
			Retry:   d.HasArg("retry"),
		},
		ForwardedPath: option(t, d, "forwarded"),
	}
	if config.Trail == "" {
		config.ID = parseID(t, cmp.Or(option(t, d, "id"), "me"))
	}
	switch d.Cmd {
	case "initiator", "handler":
		require.Equal(t, d.Cmd == "handler", config.IsHandler(), d.Pos)
	case "next-attempt":
		config.Retry = true
		config.EarlierWork = previous.RequestsWithWork(option(t, d, "orphaned"))
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
	return config
}

// option returns the value of the argument name=VALUE, or "" if there is no such argument.
func option(t *testing.T, d *datadriven.TestData, name string) string {
	var value string
	d.MaybeScanArgs(t, name, &value)
	return value
}

// parseID parses a scope id. Ids are written in base 36, so a word such as "me" is a valid id.
func parseID(t *testing.T, text string) uint64 {
	id, err := strconv.ParseUint(text, 36, 64)
	require.NoError(t, err)
	return id
}

// script runs the steps of one block.
type script struct {
	ledger Ledger
	// calls holds the calls by their labels in the transcript.
	calls map[string]*Call
}

var outcomes = map[string]Outcome{
	"verified": Verified, "unverified": Unverified, "replayed": Replayed, "withdrawn": Withdrawn, "lost": Lost, "excused": Excused,
}

// run runs one step, and returns its result, or "" if it has none.
func (s *script) run(t *testing.T, step *datadriven.TestData) string {
	l := &s.ledger
	if outcome, ok := outcomes[step.Cmd]; ok {
		l.Settle(s.calls[step.CmdArgs[0].Key], parseReply(t, step, outcome))
		return ""
	}
	switch step.Cmd {
	case "mark":
		return l.IssueMark(parseID(t, "unlisted"))
	case "branch":
		l.AddBranch()
	case "unmarked":
		l.NoteUnmarkedBranch()
	case "looked-up":
		s.calls[step.CmdArgs[0].Key].NoteLookup()
	case "hand-on":
		l.HandOn()
	case "seal":
		return l.Seal().String()
	case "unseal":
		l.Unseal()
	case "call":
		return s.addCall(t, step)
	case "relay":
		s.calls[step.CmdArgs[0].Key].header.Path = option(t, step, "path")
	case "checkpoint":
		period, due := l.BeginCheckpoint()
		if !due {
			return "not due"
		}
		if !step.HasArg("unconfirmed") {
			l.ConfirmCheckpoint(period)
		}
		return fmt.Sprint("begins period ", period)
	case "confirm":
		var period int
		step.ScanArgs(t, "period", &period)
		l.ConfirmCheckpoint(period)
	case "receipt":
		return l.Receipt().String()
	case "provisional":
		return l.IssueProvisional().String()
	case "revocations":
		return formatRevocations(l.Revocations(step.HasArg("failed")))
	case "periods":
		return cmp.Or(string(l.Periods()), "none")
	case "lost-call":
		return cmp.Or(l.LostCall(), "none")
	case "stored-reply":
		name, found := l.StoredReply()
		if !found {
			return "none"
		}
		return name
	case "hidden-error":
		return cmp.Or(l.HiddenError().Exception, "none")
	case "names":
		return string(l.CallNames())
	case "activity":
		return fmt.Sprintf("branches=%t calls=%t started=%t sealed=%t", l.HasBranches(), l.HasCalls(), l.HasStarted(), l.Sealed())
	default:
		step.Fatalf(t, "unknown step %q", step.Cmd)
	}
	return ""
}

// addCall runs the step "call", and returns the parameters of the call's header.
func (s *script) addCall(t *testing.T, step *datadriven.TestData) string {
	label := step.CmdArgs[0].Key
	c := &Call{}
	header := &ext.Call{BranchType: option(t, step, "type")}
	s.ledger.AddCall(c, header)
	s.calls[label] = c
	c.Describe(Request{Name: cmp.Or(option(t, step, "name"), label), IdempotencyKey: option(t, step, "key")})
	if step.HasArg("outlasts") {
		c.MayOutlast()
	}
	return strings.TrimPrefix(header.String(), ";")
}

func parseReply(t *testing.T, step *datadriven.TestData, outcome Outcome) Reply {
	words, _ := step.Arg("receipt")
	receipt, ok := ext.ParseReceipt(strings.Join(slices.Concat([]string{"42"}, words.Vals), " "))
	require.True(t, ok, "%s: invalid receipt %v", step.Pos, words)
	return Reply{Outcome: outcome, Receipt: receipt, HiddenError: ext.HiddenError{Exception: option(t, step, "threw")}}
}

func formatRevocations(revocations []ext.Revocation) string {
	var texts []string
	for _, r := range revocations {
		if r.Scope != 0 {
			texts = append(texts, fmt.Sprintf("scope %s at %s", strconv.FormatUint(r.Scope, 36), r.Path))
		} else {
			texts = append(texts, fmt.Sprintf("path %s except %q", r.Path, r.Except))
		}
	}
	return cmp.Or(strings.Join(texts, "; "), "none")
}
