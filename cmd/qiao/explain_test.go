package main

import (
	"bytes"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/servertest"
)

func TestExplain(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "shop.db")
	db, err := sql.Open("sqlite", file)
	require.NoError(t, err)
	_, err = db.Exec("CREATE TABLE stock (id INTEGER PRIMARY KEY, n INT); INSERT INTO stock VALUES (7, 1); CREATE TABLE paid (n INT)")
	require.NoError(t, errors.Join(err, db.Close()))
	before, err := os.ReadFile(file)
	require.NoError(t, err)

	out, err := command("explain", "--dsn", file, "UPDATE stock SET n = ? WHERE id = ?", "2", "7")
	require.NoError(t, err)
	assert.Regexp(t, `(?s)^plan +images\n.*locks +stock:7\nround trips +1\. BEGIN.*COMMIT`, out)
	assert.NotContains(t, out, "hot rows")

	out, err = command("explain", "--dsn", file, "--json", "DELETE FROM paid")
	require.ErrorContains(t, err, "no primary key")
	assert.Contains(t, out, `{"refusal":`)

	out, err = command("explain", "-- name: Take :exec\nUPDATE stock SET n = ? WHERE id = ?", "-2", "-7", "--dsn", file)
	require.NoError(t, err)
	assert.Contains(t, out, "stock:-7")
	out, err = command("explain", "-h")
	require.NoError(t, err)
	assert.Contains(t, out, "Usage:")

	out, err = command("explain", "--dsn", file, "UPDATE stock SET n = n + ? WHERE id = 7", "-2")
	require.NoError(t, err)
	assert.Regexp(t, `hot rows +if its rows are contended, add "stock.n" to Config.Counters.*\n +A counter is safe only if no code acts on`, out)

	target := servertest.Start(t)
	for set, want := range map[string]string{
		"n = n - 1": "images, as a debit",
		"n = n + 1": "exclusive: it does not take a positive amount from n",
	} {
		out, err = command("explain", "--dsn", file, "--counters", "stock.n", "--target", target, "UPDATE stock SET "+set)
		require.NoError(t, err)
		assert.Contains(t, out, want)
	}

	for set, want := range map[string]string{
		"n = n + 1 WHERE n < 9": "same counters of the table as up (n)",
		"n = n + 1 WHERE n = 9": "tests n for more than an upper bound",
		"n = n - 1":             "does not add a positive amount to n",
		"n = 0 WHERE n >= 9":    "only if it matches",
	} {
		out, err = command("explain", "--dsn", file, "--counters", "stock.n up", "UPDATE stock SET "+set)
		require.NoError(t, err)
		assert.Contains(t, out, want)
	}

	for message, args := range map[string][]string{
		"one statement in quotes": {},
		"unknown flag":            {"--jsno", "SELECT 1"},
		"one at a time":           {"DELETE FROM stock; DELETE FROM stock"},
		"1 placeholders":          {"DELETE FROM stock WHERE id = ?", "1", "2"},
		"no such table":           {"DELETE FROM nothing"},
	} {
		_, err = command("explain", append([]string{"--dsn", file}, args...)...)
		assert.ErrorContains(t, err, message)
	}
	after, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.True(t, bytes.Equal(before, after), "the database has changed")
}
