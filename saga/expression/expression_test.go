package expression_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/saga/expression"
)

// TestTranscripts runs the files in testdata. The command "vars" sets #root, "eval" evaluates each line of its input as
// an expression, and "script" runs its whole input as one script.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		var root any
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "vars":
				root = nil
				require.NoError(t, exactjson.Unmarshal([]byte(d.Input), &root))
				return ""
			case "eval":
				var out strings.Builder
				for _, line := range strings.Split(d.Input, "\n") {
					e, err := expression.Parse(line)
					if err != nil {
						show(&out, nil, err)
						continue
					}
					if e.Kind != expression.Evaluated {
						show(&out, fmt.Sprintf("kind %d of %s", e.Kind, e.Argument), nil)
						continue
					}
					v, err := e.Eval(root)
					show(&out, v, err)
				}
				return out.String()
			case "script":
				var out strings.Builder
				s, err := expression.ParseScript(d.Input)
				if err != nil {
					show(&out, nil, err)
					return out.String()
				}
				variables, _ := root.(map[string]any)
				v, err := s.Run(variables)
				show(&out, v, err)
				return out.String()
			}
			t.Fatalf("unknown command %s", d.Cmd)
			return ""
		})
	})
}

func show(out *strings.Builder, v any, err error) {
	if err != nil {
		fmt.Fprintf(out, "error: %v\n", err)
		return
	}
	text, err := exactjson.Marshal(v)
	if err != nil {
		text = []byte(err.Error())
	}
	fmt.Fprintf(out, "%s\n", text)
}

// TestWork checks that the work budget stops expressions and scripts that build ever larger values by nesting or
// concatenation.
func TestWork(t *testing.T) {
	root := map[string]any{"t": strings.Repeat("x", 1<<20)}
	for _, text := range []string{"{[t]}" + strings.Repeat(".![{#this, #this}]", 6), strings.Repeat("[t] + ", 20) + "''"} {
		e, err := expression.Parse(text)
		require.NoError(t, err)
		_, err = e.Eval(root)
		require.ErrorContains(t, err, "too many values")
	}
	s, err := expression.ParseScript(strings.Repeat("t = t + t\n", 100))
	require.NoError(t, err)
	_, err = s.Run(root)
	require.ErrorContains(t, err, "too many values")
}

// TestLookupsAreCheap checks that one lookup for each element of a list costs linear work, whatever the size of the map
// or list that is searched.
func TestLookupsAreCheap(t *testing.T) {
	const n = 5000 // The square of n exceeds the work budget.
	ids := make([]any, n)
	prices := map[string]any{}
	for i := range ids {
		ids[i], prices[fmt.Sprint(i)] = int64(i), int64(i)
	}
	eval := func(text string) (any, error) {
		e, err := expression.Parse(text)
		require.NoError(t, err)
		return e.Eval(map[string]any{"ids": ids, "prices": prices})
	}
	for _, text := range []string{"[ids].![#root[prices][#this]]", "[ids].![#root.ids.get(#this)]", "[ids].?[#root.prices.containsKey(#this)]", "[ids].?[#this < #root.ids.size]"} {
		got, err := eval(text)
		require.NoError(t, err, text)
		require.Equal(t, ids, got, text)
	}
	_, err := eval("[ids].?[#root.ids.contains(0)]")
	require.ErrorContains(t, err, "too many values")
}

// FuzzParse checks that no text crashes the parser or the evaluation.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"$.[a]", "[a] == 1 || [b].size() > 2", "#root?.x ?: {1,'b'}", "[l].?[#this[x] == null].size()",
		"$Exception{java.lang.Throwable}", "if (a) { throw new X('m') } else { 'h' + b }", "T(java.lang.Math).max(1,2)", "def x = [a:1]\nx.a"} {
		f.Add(seed)
	}
	root := map[string]any{"a": int64(1), "b": "x", "l": []any{map[string]any{"x": nil}}}
	f.Fuzz(func(t *testing.T, text string) {
		if e, err := expression.Parse(text); err == nil && e.Kind == expression.Evaluated {
			_, _ = e.Eval(root)
		}
		if s, err := expression.ParseScript(text); err == nil {
			_, _ = s.Run(root)
		}
	})
}
