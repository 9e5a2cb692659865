package undo

import (
	"encoding/hex"
	"encoding/json"
	"strconv"
	"strings"
)

const plainDocument = "CAST(? AS JSON)"

// documentMark is the place of a JSON document in a statement of MySQL, whose parser of JSON
// does not read every number exactly: 109.98899999999999 becomes 109.989, and 9.90, which a
// DECIMAL within a document is shown as, becomes 9.9. Those numbers are set again as SQL's.
func documentMark(text string) string {
	var b strings.Builder
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = eachNumber(decoder, "$", func(path, number string) { // an error is left for the database to tell
		if literal := numberLiteral(number); literal != "" {
			b.WriteString(", _utf8mb4 x'" + hex.EncodeToString([]byte(path)) + "', " + literal)
		}
	})
	if b.Len() == 0 {
		return plainDocument
	}
	return "JSON_SET(" + plainDocument + b.String() + ")"
}

// eachNumber visits the numbers of the next value, each with its path in MySQL's form.
func eachNumber(decoder *json.Decoder, path string, visit func(path, number string)) error {
	token, err := decoder.Token()
	if err != nil {
		return err
	}
	if number, ok := token.(json.Number); ok {
		visit(path, number.String())
	}
	opened, ok := token.(json.Delim)
	if !ok {
		return nil
	}
	for i := 0; decoder.More(); i++ {
		step := "[" + strconv.Itoa(i) + "]"
		if opened == '{' {
			key, err := decoder.Token()
			if err != nil {
				return err
			}
			quoted, err := json.Marshal(key)
			if err != nil {
				return err
			}
			step = "." + string(quoted)
		}
		if err := eachNumber(decoder, path+step, visit); err != nil {
			return err
		}
	}
	_, err = decoder.Token() // what closes it
	return err
}

const (
	// exactDigits is how many digits a number may have, and exactPower by which power of ten it
	// may be multiplied or divided, for MySQL's parser of JSON to read it exactly.
	exactDigits = 15
	exactPower  = 22
)

// numberLiteral is a number of a document as a literal of SQL with its type, "" if MySQL's parser
// of JSON reads it exactly.
func numberLiteral(number string) string {
	mantissa, exponent, scientific := strings.Cut(number, "e")
	whole, fraction, fractional := strings.Cut(strings.TrimPrefix(mantissa, "-"), ".")
	switch {
	case scientific:
	case !fractional && fitsInteger(number):
		return ""
	case number != plainDouble(number):
		return "CAST('" + number + "' AS DECIMAL(" + strconv.Itoa(len(whole)+len(fraction)) + "," + strconv.Itoa(len(fraction)) + "))"
	}
	power, _ := strconv.Atoi(exponent) // without one it is 0
	power -= len(fraction)
	if len(strings.TrimLeft(whole+fraction, "0")) <= exactDigits && -exactPower <= power && power <= exactPower {
		return ""
	}
	if !scientific {
		number += "e0" // without it the literal would be a DECIMAL
	}
	return number
}

func fitsInteger(number string) bool {
	_, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		_, err = strconv.ParseUint(number, 10, 64)
	}
	return err == nil
}

// plainDouble is how MySQL shows a number in a document if it is a DOUBLE, and neither very large
// nor very small. A DECIMAL may have other digits, such as the last of 9.90.
func plainDouble(number string) string {
	f, _ := strconv.ParseFloat(number, 64) // an infinity has no digits
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}
