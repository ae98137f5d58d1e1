package admin

import "testing"

func TestReportOfAnExitedSourceHasNoCurrentFigures(t *testing.T) {
	t.Parallel()
	s := ConnectorStatus{
		Kind:             ConnectorSource,
		State:            ConnectorDown,
		RetainedWALBytes: new(int64(56)),
		Tables:           []ConnectorTable{{State: "streaming", Lag: new(int64(0))}, {State: TableOutdated}},
	}
	s.forgetOldFigures()
	if s.RetainedWALBytes != nil || s.Tables[0] != (ConnectorTable{State: "unknown"}) || s.OutdatedTables() != 1 {
		t.Errorf("got %+v", s)
	}
}
