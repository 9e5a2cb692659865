package statelang

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWarningsOfUnreachableRules(t *testing.T) {
	const (
		task, choice = `"Type": "ServiceTask", `, `"Type": "Choice", `
		all, one     = `{"Exceptions": ["java.lang.Throwable"], `, `{"Exceptions": ["X"], `
		next, once   = `"Next": "B"}`, `"MaxAttempts": 1}`
	)
	for _, test := range [][2]string{
		{task + `"Status": {"true": "SU", "$Exception{X}": "FA"}`, `Status["$Exception{X}"]`},
		{task + `"Status": {"#root == null": "FA", "$Exception{X}": "UN"}`, `Status["$Exception{X}"]`},
		{task + `"Status": {"#root == true": "SU", "$Exception{X}": "FA", "$Exception{java.lang.Throwable}": "UN", "true": "FA"}`, ""},
		{task + `"Catch": [` + all + next + "," + one + next + "]", "Catch[1]"},
		{task + `"Catch": [` + one + next + "," + one + next + "]", "Catch[1]"},
		{task + `"Catch": [` + one + next + "," + all + next + "]", ""},
		{task + `"Retry": [` + all + once + ",{" + once + "]", "Retry[1]"},
		{task + `"Retry": [` + one + once + ",{" + once + "," + all + once + "]", ""},
		{choice + `"Choices": [{"Expression": "true", ` + next + `, {"Expression": "[a]", ` + next + "]", "Choices[1]"},
		{choice + `"Choices": [{"Expression": "[a]", ` + next + `, {"Expression": "true", ` + next + "]", ""},
		{choice + `"Default": "B", "Choices": [{"Expression": "true", ` + next + "]", "Default"},
	} {
		m, err := Parse([]byte(`{"Name": "m", "StartState": "A", "States": {"B": {"Type": "Succeed"}, "A": {` + test[0] + `}}}`))
		require.NoError(t, err, test[0])
		if test[1] == "" {
			assert.Empty(t, m.Warnings, test[0])
		} else if assert.Len(t, m.Warnings, 1, test[0]) {
			assert.Equal(t, "$.States.A."+test[1], m.Warnings[0].Path)
			assert.Equal(t, 1, m.Warnings[0].Line)
		}
	}
}

func TestAWarningSaysWhetherAHiddenRuleIsTried(t *testing.T) {
	const anyError = `"$Exception{java.lang.Throwable}": "UN"`
	for earlier, want := range map[string]string{
		`"true": "SU"`: "Qiao tries this rule first", anyError: "never reached", `"true": "SU", ` + anyError: "never reached",
	} {
		m, err := Parse([]byte(`{"Name": "m", "StartState": "A", "States": {"A": {"Type": "ServiceTask", "Status": {` + earlier + `, "$Exception{X}": "FA"}}}}`))
		require.NoError(t, err)
		assert.Contains(t, m.Warnings[len(m.Warnings)-1].Text, want, earlier)
	}
}
