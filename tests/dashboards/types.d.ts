// A dashboard file, composed of Grafana's types. Grafana's own `Dashboard` leaves the options of panels open.
import * as grafana from "@grafana/schema";
import * as heatmap from "@grafana/schema/dist/esm/raw/composable/heatmap/panelcfg/x/HeatmapPanelCfg_types.gen";
import * as stat from "@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen";
import * as timeline from "@grafana/schema/dist/esm/raw/composable/statetimeline/panelcfg/x/StateTimelinePanelCfg_types.gen";
import * as timeseries from "@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";

/** JSON holds the values of enums, and may omit any field: Grafana fills in the defaults. */
type Json<T> = T extends string ? `${T}` : T extends object ? { [Key in keyof T]?: Json<T[Key]> } : T;

type Panel<Type, Options, Custom> = { type: Type } & Json<
  Omit<grafana.Panel, "type" | "options" | "fieldConfig"> & {
    options: Options;
    fieldConfig: Omit<grafana.FieldConfigSource, "defaults"> & { defaults: Omit<grafana.FieldConfig, "custom"> & { custom: Custom } };
  }
>;

export type DashboardJson = Json<Omit<grafana.Dashboard, "annotations" | "templating" | "panels">> & {
  // The Prometheus data source reads these further fields.
  annotations: { list: Json<grafana.AnnotationQuery & { expr: string; titleFormat: string; textFormat: string; useValueForTime: boolean }>[] };
  // Grafana's Python SDK writes these further fields, which only interval variables use.
  templating: { list: Json<grafana.VariableModel & { auto: boolean; auto_count: number; auto_min: string }>[] };
  panels: (
    | ({ type: "row" } & Json<grafana.RowPanel>)
    | Panel<"heatmap", heatmap.Options, heatmap.FieldConfig>
    | Panel<"stat", stat.Options, never>
    | Panel<"state-timeline", timeline.Options, timeline.FieldConfig>
    | Panel<"timeseries", timeseries.Options, timeseries.FieldConfig>
  )[];
};
