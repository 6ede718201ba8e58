// What every page runs.
import "./chosen.js";
import "./confirm.js";
import "./copy.js";
import "./forms.js";
import "./dialogs.js";
import "./keys.js";
import "./live.js";
import "./palette.js";
import "./pins.js";
import "./reading.js";
import "./scope.js";
import "./theme.js";
import "./tips.js";
import "./toasts.js";
import "./zone.js";
