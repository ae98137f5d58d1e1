package cli

import "testing"

func TestProduceReadsANamedEncoding(t *testing.T) {
	s := pipeShell(t, "in")
	args := []string{"produce", "in", "--csv", "--columns", "name,price", "--encoding"}
	s.mustRun("M\xfcller;5 \x80\r\n", append(args, "windows-1252")...)
	s.mustRun("\ufeffZoë;6 €\n", append(args, "latin1")...)
	s.expectRecords("in", "%v", `{"name":"Müller","price":"5 €"} {"name":"Zoë","price":"6 €"}`)
	for encoding, want := range map[string]int{"shift_jis": exitFailed, "guess": exitUsage} {
		if r := s.run("a;\xfc\xfc\n", append(args, encoding)...); r.code != want {
			t.Errorf("%s: %+v", encoding, r)
		}
	}
}
