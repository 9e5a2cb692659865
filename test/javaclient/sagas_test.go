//go:build linux

package javaclient

import (
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// travel is a state machine for both saga engines. Input parameters can make each of its services refuse.
const travel = `{"Name": "travel", "StartState": "Hotel", "Version": "1", "States": {
  "Hotel": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "book", "CompensateState": "CancelHotel",
    "Input": [{"what": "hotel", "refuse": "$.[hotelRefuses]"}], "Output": {"hotel": "$.[what]"}, "Next": "Flight"},
  "Flight": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "book", "CompensateState": "CancelFlight",
    "Input": [{"what": "flight after $ '" , "refuse": "$.[flightRefuses]"}], "Output": {"flight": "$.[what]"},
    "Status": {"#root != null": "SU", "$Exception{qiao.Sagas$Refused}": "UN"}, "Next": "Car"},
  "Car": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "book", "CompensateState": "CancelCar",
    "Input": [{"what": "car", "refuse": "$.[carRefuses]"}], "Catch": [{"Exceptions": ["qiao.Sagas$Refused"], "Next": "Undo"}], "Next": "Done"},
  "CancelHotel": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "cancel", "Input": [{"what": "$.[hotel]", "refuse": "$.[cancelRefuses]"}]},
  "CancelFlight": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "cancel", "Input": [{"what": "$.[flight]"}]},
  "CancelCar": {"Type": "ServiceTask", "ServiceName": "demo", "ServiceMethod": "cancel", "Input": [{"what": "car"}]},
  "Undo": {"Type": "CompensationTrigger", "Next": "Failed"},
  "Failed": {"Type": "Fail", "ErrorCode": "E", "Message": "m"},
  "Done": {"Type": "Succeed"}}}`

type refusingDemo struct{}

func (refusingDemo) answer(input map[string]any) (map[string]any, error) {
	if input["refuse"] == "true" {
		return nil, &saga.Exception{Class: "qiao.Sagas$Refused", Message: "refused: 满"}
	}
	return input, nil
}

func (d refusingDemo) Book(input map[string]any) (map[string]any, error)   { return d.answer(input) }
func (d refusingDemo) Cancel(input map[string]any) (map[string]any, error) { return d.answer(input) }

// TestBothEnginesShareALog checks that each engine can read, continue and compensate the sagas that the other has
// logged. It runs with both of Seata's JSON parsers.
func TestBothEnginesShareALog(t *testing.T) {
	t.Parallel()
	testenv.NeedJava(t)
	classpath, err := program()
	require.NoError(t, err)
	java := javapeer.Launch(t, javapeer.Program{Classpath: classpath, Main: "qiao.Sagas", Options: []string{
		"-Dfile.encoding=UTF-8", "-Dservice.default.grouplist=127.0.0.1:8091", // this address is never contacted
	}})
	for _, parser := range []string{"fastjson", "jackson"} {
		t.Run(parser, func(t *testing.T) { testSharedLog(t, java, parser) })
	}
}

func testSharedLog(t *testing.T, peer *javapeer.Peer, parser string) {
	dsn := testenv.MySQL(t)
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "travel.json"), []byte(travel), 0o600))
	java := javaSagas(t, peer, dsn, parser, dir)

	fromJava := java("start travel flightRefuses=true", "start travel carRefuses=true cancelRefuses=true", "start travel hotelRefuses=false")
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Jackson: parser == "jackson"})
	require.NoError(t, err)
	defer func() { require.NoError(t, store.Close()) }()
	e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer func() { require.NoError(t, e.Close(context.Background())) }()
	require.NoError(t, e.Service("demo", refusingDemo{}))
	_, err = e.Define(t.Context(), []byte(travel))
	require.NoError(t, err)

	var forward, undo string
	for id, runs := range fromJava {
		s, err := e.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, runs, runsOf(s), "what Java left is read here")
		switch last := runs[len(runs)-1]; {
		case strings.HasPrefix(last, "= UN UN"):
			undo = id
		case strings.HasPrefix(last, "= UN"):
			forward = id
		}
	}
	s, err := e.Forward(t.Context(), forward, map[string]any{"flightRefuses": "false"})
	require.NoError(t, err)
	assert.Equal(t, []string{"Hotel SU", "Flight UN (refused: 满)", "Flight SU", "Car SU", "= SU null"}, runsOf(s))
	s, err = e.Compensate(t.Context(), undo, map[string]any{"cancelRefuses": "false"})
	require.NoError(t, err)
	assert.Equal(t, []string{"Hotel SU", "Flight SU", "Car UN (refused: 满)", "CancelCar SU", "CancelFlight SU", "CancelHotel UN (refused: 满)",
		"CancelHotel SU", "= UN SU"}, runsOf(s))

	one, err := e.Start(t.Context(), "travel", map[string]any{"flightRefuses": "true", "n": 1 << 40, "f": 1.5, "list": []any{1, "x"}}, saga.StartOptions{})
	require.ErrorAs(t, err, new(*saga.FailedError))
	two, err := e.Start(t.Context(), "travel", map[string]any{"carRefuses": "true", "cancelRefuses": "true"}, saga.StartOptions{})
	require.ErrorAs(t, err, new(*saga.FailedError))
	long := startLong(t, e, db, parser)
	assert.Equal(t, runsOf(long), java("show " + long.ID)[long.ID], "an engine of Java reads the saga all the same")

	fromJava = java("show "+forward, "show "+undo, "forward "+one.ID+" flightRefuses=false", "compensate "+two.ID+" cancelRefuses=false")
	for _, id := range []string{forward, undo} {
		s, err := e.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, runsOf(s), fromJava[id], "what was done here is read by Java")
	}
	assert.Equal(t, []string{"Hotel SU", "Flight UN (refused: 满)", "Flight SU", "Car SU", "= SU null"}, fromJava[one.ID])
	assert.Equal(t, "= UN SU", fromJava[two.ID][len(fromJava[two.ID])-1])
	for _, id := range []string{one.ID, two.ID} {
		s, err := e.Get(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, fromJava[id], runsOf(s), "and read here again")
	}
}

// startLong runs a saga whose start parameters just fit into their column, so that its variables are too long for
// theirs.
func startLong(t *testing.T, e *saga.Engine, db *sql.DB, parser string) *saga.Saga {
	t.Helper()
	params := map[string]any{"carRefuses": "true", "cancelRefuses": "true", "long": ""}
	text, err := json.Marshal(params)
	require.NoError(t, err)
	room := 65_520 - len(text)
	if parser == "jackson" {
		room -= len(`,"@type":"java.util.LinkedHashMap"`)
	}
	params["long"] = strings.Repeat("x", room)
	long, err := e.Start(t.Context(), "travel", params, saga.StartOptions{})
	require.ErrorAs(t, err, new(*saga.FailedError))
	var ends string
	require.NoError(t, db.QueryRowContext(t.Context(), "SELECT end_params FROM seata_state_machine_inst WHERE id = ?", long.ID).Scan(&ends))
	require.Less(t, len(ends), 100, "they are elsewhere")
	return long
}

// runsOf formats the steps and the status of a saga as Sagas.java does.
func runsOf(s *saga.Saga) []string {
	var lines []string
	for _, r := range s.States {
		line := r.Name + " " + string(r.Status)
		if r.Failure != nil {
			line += " (" + r.Failure.Message + ")"
		}
		lines = append(lines, line)
	}
	compensation := string(s.Compensation)
	if compensation == "" {
		compensation = "null"
	}
	return append(lines, "= "+string(s.Status)+" "+compensation)
}

// javaSagas opens Java's engine, and returns a function that sends it commands. That function returns the formatted
// steps by saga id.
func javaSagas(t *testing.T, peer *javapeer.Peer, dsn, parser, dir string) func(commands ...string) map[string][]string {
	t.Helper()
	peer.Must(javapeer.Command{"parser": parser, "dir": dir, "url": testenv.JDBC(t, dsn)})
	return func(commands ...string) map[string][]string {
		answers := map[string][]string{}
		for _, command := range commands {
			a := peer.Must(javapeer.Command{"command": command})
			answers[a.XID] = a.Events
		}
		return answers
	}
}
