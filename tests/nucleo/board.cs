// What Renode 1.16 lacks of the Nucleo-H743ZI, and the board's connections to tests/testbed/src/nucleo.rs.
// Register names are those of RM0433.
using System;
using System.Collections.Concurrent;
using System.Diagnostics;
using System.IO;
using System.Linq;
using System.Net.Sockets;
using System.Security.Cryptography;
using System.Threading;
using Antmicro.Renode.Core;
using Antmicro.Renode.Network;
using Antmicro.Renode.Peripherals.Bus;
using Antmicro.Renode.Peripherals.CPU;
using Antmicro.Renode.Peripherals.IRQControllers;
using Antmicro.Renode.Peripherals.Memory;
using Antmicro.Renode.Peripherals.Network;
using Antmicro.Renode.Peripherals.Timers;
using Antmicro.Renode.Peripherals.UART;
using Microsoft.Win32.SafeHandles;

namespace Antmicro.Renode.Peripherals.Nucleo
{
    // The power supply, the cable, the button and a debug probe.
    public class Board : IPeripheral
    {
        const uint Flash = 0x08000000, FlashBytes = 0x200000, UniqueId = 0x1FF1E800;
        const int Button = 13;
        // In the PHY's basic status register: link up, autonegotiation complete.
        const int LinkUp = 0x24;

        readonly IMachine machine;
        readonly CortexM cpu;
        readonly NVIC nvic;
        readonly Rcc rcc;
        readonly MappedMemory ram;
        readonly IGPIOReceiver gpioC;
        readonly IMACInterface ethernet;
        readonly EthernetPhysicalLayer phy;
        // Work from other threads, which runs while the processor does not.
        readonly ConcurrentQueue<Action> input = new();
        // Renode does not tell who has requested a reset. Unless it was the power or the program, it was the watchdog.
        uint resetCause = Rcc.PowerOn;
        bool isPressed;
        readonly Stopwatch wallClock = Stopwatch.StartNew();
        double lostMilliseconds;

        public Board(IMachine machine, CortexM cpu, NVIC nvic, Rcc rcc, MappedMemory ram, IGPIOReceiver gpioC,
            IMACInterface ethernet, EthernetPhysicalLayer phy)
        {
            (this.machine, this.cpu, this.nvic, this.rcc, this.ram) = (machine, cpu, nvic, rcc, ram);
            (this.gpioC, this.ethernet, this.phy) = (gpioC, ethernet, phy);
        }

        IBusController Bus => machine.SystemBus;

        public void Reset() { }

        public void EraseFlash() => Bus.WriteBytes(Enumerable.Repeat((byte)0xFF, (int)FlashBytes).ToArray(), Flash);

        // `cable` is the descriptor of a datagram socket for frames, and `log` that of a pipe.
        public void Connect(uint id, int cable, int log)
        {
            const long AIRCR = 0xD0C;
            const uint SYSRESETREQ = 1 << 2;
            Bus.WriteDoubleWord(UniqueId, id);
            Bus.SetHookBeforePeripheralWrite<uint>(nvic, (value, offset) =>
            {
                if(offset == AIRCR && (value & SYSRESETREQ) != 0 && resetCause != Rcc.PowerOn) resetCause = Rcc.Software;
                return value;
            });
            machine.MachineReset += _ => Boot();

            var socket = new Socket(new SafeSocketHandle((IntPtr)cable, false));
            ethernet.FrameReady += frame =>
            {
                if(phy.BasicStatus == LinkUp) socket.Send(frame.Bytes, 0, frame.Bytes.Length - EthernetFrame.CRCLength, 0, out _);
            };
            new Thread(() => ReceiveFrames(socket)) { IsBackground = true }.Start();

            var output = new FileStream(new SafeFileHandle((IntPtr)log, false), FileAccess.Write, 0);
            var rtt = Bus.TryGetAllSymbolAddresses("_SEGGER_RTT", out var addresses) ? addresses.First() : 0;
            EmulationManager.Instance.CurrentEmulation.MasterTimeSource.SinksReportedHook += () =>
            {
                if(rtt != 0) CopyLog(rtt, output);
                WaitForWallClock();
                while(input.TryDequeue(out var work)) work();
            };
            machine.Reset();
        }

        public void SetLink(bool isUp) => phy.BasicStatus = isUp ? LinkUp : 0;

        public void SetButton(bool isDown) => input.Enqueue(() => gpioC.OnGPIO(Button, isPressed = isDown));

        public void PowerCycle() => input.Enqueue(() =>
        {
            resetCause = Rcc.PowerOn;
            machine.RequestReset();
        });

        void Boot()
        {
            if(resetCause == Rcc.PowerOn)
            {
                var noise = new byte[ram.Size];
                new Random().NextBytes(noise);
                ram.WriteBytes(0, noise);
            }
            rcc.RecordReset(resetCause);
            resetCause = Rcc.Watchdog;
            cpu.VectorTableOffset = Flash;
            gpioC.OnGPIO(Button, isPressed);
        }

        // Renode itself would catch up on all lost time at full speed, so that the board's timeouts would expire early.
        void WaitForWallClock()
        {
            const double MaxLagMilliseconds = 200;
            var lead = machine.ClockSource.CurrentValue.TotalMilliseconds + lostMilliseconds - wallClock.ElapsedMilliseconds;
            lostMilliseconds += Math.Max(0, -lead - MaxLagMilliseconds);
            if(lead >= 1) Thread.Sleep((int)lead);
        }

        void ReceiveFrames(Socket socket)
        {
            // A sender pads shorter frames.
            const int MinFrame = 60;
            while(true)
            {
                var bytes = new byte[EthernetFrame.MaximumFrameSize];
                var length = socket.Receive(bytes, 0, bytes.Length, 0, out _);
                Array.Resize(ref bytes, Math.Max(length, MinFrame));
                if(length > 0 && phy.BasicStatus == LinkUp && EthernetFrame.TryCreateEthernetFrame(bytes, true, out var frame))
                {
                    input.Enqueue(() => ethernet.ReceiveFrame(frame));
                }
            }
        }

        // Empties the first channel of the RTT control block at `block`.
        void CopyLog(ulong block, Stream output)
        {
            // The letters "SEGG", and the offsets of the channel's fields.
            const uint Mark = 0x47474553, Buffer = 28, Size = 32, Written = 36, Read = 40;
            uint Field(uint offset) => Bus.ReadDoubleWord(block + offset);
            while(Field(0) == Mark && Field(Read) != Field(Written) && Field(Read) < Field(Size))
            {
                var end = Field(Written) > Field(Read) ? Field(Written) : Field(Size);
                output.Write(Bus.ReadBytes(Field(Buffer) + Field(Read), (int)(end - Field(Read))));
                Bus.WriteDoubleWord(block + Read, end % Field(Size));
            }
        }
    }

    // The wires between a terminal and the serial port. Renode itself hands over everything that the terminal has got in one
    // quantum, which on a busy machine is a whole line. The interrupts then follow each other without a gap, no task can
    // run, and the firmware's buffer overflows.
    public class SerialLine : IUART
    {
        // A start bit, eight data bits and a stop bit.
        const uint BitsPerByte = 10;

        readonly ConcurrentQueue<byte> waiting = new();
        readonly LimitTimer clock;

        public SerialLine(IMachine machine, IUART port, uint baudRate)
        {
            BaudRate = baudRate;
            port.CharReceived += value => CharReceived?.Invoke(value);
            clock = new LimitTimer(machine.ClockSource, baudRate, this, "bytes", BitsPerByte, eventEnabled: true);
            // The timer runs only while bytes wait, because it would slow down the emulation.
            clock.LimitReached += () =>
            {
                if(waiting.TryDequeue(out var value)) port.WriteChar(value);
                else clock.Enabled = false;
            };
        }

        public event Action<byte> CharReceived;

        public uint BaudRate { get; }
        public Bits StopBits => Bits.One;
        public Parity ParityBit => Parity.None;

        public void Reset() { }

        public void WriteChar(byte value)
        {
            waiting.Enqueue(value);
            clock.Enabled = true;
        }
    }

    // Registers that keep what is written until a reset.
    [AllowedTranslations(AllowedTranslation.WordToDoubleWord)]
    public abstract class Registers : IDoubleWordPeripheral, IKnownSize
    {
        readonly uint[] values = new uint[0x100];

        protected ref uint At(long offset) => ref values[offset / 4];
        public long Size => 0x400;
        public virtual void Reset() => Array.Clear(values);
        public virtual uint ReadDoubleWord(long offset) => At(offset);
        public virtual void WriteDoubleWord(long offset, uint value) => At(offset) = value;
    }

    // Renode has no PWR. The voltage is only ready after the supply has been configured.
    public class Pwr : Registers
    {
        const long CR1 = 0x00, CSR1 = 0x04, CR3 = 0x0C, D3CR = 0x18;
        const uint DBP = 1 << 8, LDOEN = 1 << 1, VOSRDY = 1 << 13;

        public bool IsBackupWritable => (At(CR1) & DBP) != 0;

        public override uint ReadDoubleWord(long offset) =>
            At(offset) | (offset is CSR1 or D3CR && (At(CR3) & LDOEN) != 0 ? VOSRDY : 0);
    }

    // Renode's RCC has no reset causes, no backup domain, and forgets most clock enable bits.
    public class Rcc : Registers
    {
        // The flags in RSR after each kind of reset.
        public const uint PowerOn = 0x00FA0000, Software = 0x01420000, Watchdog = 0x04420000;
        const long CR = 0x00, CFGR = 0x10, BDCR = 0x70, CSR = 0x74, RSR = 0xD0, APB4ENR = 0xF4;
        const uint HSION = 1, HSIRDY = 1 << 2, RTCSEL = 3 << 8, BDRST = 1 << 16, RMVF = 1 << 16, RTCAPBEN = 1 << 16;
        // In CR: CSI, HSI48, HSE and the three PLLs. The next higher bit says that each is ready.
        const uint ClocksOn = 1 << 7 | 1 << 12 | 1 << 16 | 1 << 24 | 1 << 26 | 1 << 28;

        readonly Pwr pwr;

        public Rcc(Pwr pwr) => this.pwr = pwr;

        public event Action BackupReset;

        public bool HasRtcClock => (At(APB4ENR) & RTCAPBEN) != 0;

        public void RecordReset(uint cause)
        {
            // The board has no battery.
            if(cause == PowerOn)
            {
                At(RSR) = At(BDCR) = 0;
                BackupReset();
            }
            At(RSR) |= cause;
        }

        public override void Reset()
        {
            var kept = (At(RSR), At(BDCR));
            base.Reset();
            (At(RSR), At(BDCR)) = kept;
            (At(CR), At(APB4ENR)) = (HSION | HSIRDY, RTCAPBEN);
        }

        public override void WriteDoubleWord(long offset, uint value)
        {
            if(offset == BDCR && !pwr.IsBackupWritable) return;
            // RTCSEL can be written only once. embassy relies on that: it writes 0 after it has selected the clock.
            if(offset == BDCR && (At(BDCR) & RTCSEL) != 0) value = value & ~RTCSEL | At(BDCR) & RTCSEL;
            if(offset == BDCR && (value & BDRST) != 0)
            {
                value = BDRST;
                BackupReset();
            }
            At(offset) = offset switch
            {
                CR => Mirror(Mirror(value, HSION, 2), ClocksOn, 1),
                CFGR => Mirror(value, 0b111, 3),
                BDCR or CSR => Mirror(value, 1, 1),
                RSR => (value & RMVF) != 0 ? 0 : At(RSR),
                _ => value,
            };
        }

        // Copies the bits that request a clock to those that report it.
        static uint Mirror(uint value, uint mask, int shift) => value & ~(mask << shift) | (value & mask) << shift;
    }

    // The RTC's backup registers, which survive a reset and are write-protected after it.
    public class BackupRegisters : Registers
    {
        readonly Pwr pwr;
        readonly Rcc rcc;

        public BackupRegisters(Pwr pwr, Rcc rcc)
        {
            (this.pwr, this.rcc) = (pwr, rcc);
            rcc.BackupReset += base.Reset;
        }

        public override void Reset() { }

        public override uint ReadDoubleWord(long offset) => rcc.HasRtcClock ? At(offset) : 0;

        public override void WriteDoubleWord(long offset, uint value)
        {
            if(rcc.HasRtcClock && pwr.IsBackupWritable) At(offset) = value;
        }
    }

    // Renode's SYSCFG lacks the I/O compensation cell, for which embassy waits.
    public class Syscfg : Registers
    {
        const long CCCSR = 0x20;
        const uint EN = 1, READY = 1 << 8;

        public override uint ReadDoubleWord(long offset) => At(offset) | (offset == CCCSR && (At(offset) & EN) != 0 ? READY : 0);
    }

    // Renode's RNG repeats its numbers after each reset, so that the board would reuse its TCP ports and nonces.
    public class Rng : Registers
    {
        const long CR = 0x00, SR = 0x04;
        const uint RNGEN = 1 << 2, DRDY = 1;

        public override uint ReadDoubleWord(long offset) => offset switch
        {
            CR => At(CR),
            _ when (At(CR) & RNGEN) == 0 => 0,
            SR => DRDY,
            _ => BitConverter.ToUInt32(RandomNumberGenerator.GetBytes(4), 0),
        };
    }

    // Identifies an STM32H743 of revision V.
    public class Dbgmcu : Registers
    {
        public override uint ReadDoubleWord(long offset) => offset == 0 ? 0x20036450 : At(offset);
    }

    // A free-running 16-bit timer with two compare channels. Renode's timer never matches a compare value of 0, and counts
    // each channel separately from CNT. embassy's clock needs every match.
    [AllowedTranslations(AllowedTranslation.WordToDoubleWord)]
    public class Timer16 : Registers
    {
        const long CR1 = 0x00, DIER = 0x0C, SR = 0x10, CNT = 0x24, PSC = 0x28, CCR1 = 0x34, CCR2 = 0x38;
        const uint CEN = 1;

        readonly IMachine machine;
        readonly ulong frequency;
        readonly LimitTimer alarm;
        // Ticks since the start of the emulation, at the last update.
        ulong ticks;

        public Timer16(IMachine machine, ulong frequency)
        {
            (this.machine, this.frequency) = (machine, frequency);
            alarm = new LimitTimer(machine.ClockSource, frequency, this, "alarm", eventEnabled: true, autoUpdate: true);
            alarm.LimitReached += () => { Count(); Schedule(); };
        }

        public GPIO IRQ { get; } = new GPIO();

        public override void Reset()
        {
            base.Reset();
            Schedule();
        }

        public override uint ReadDoubleWord(long offset)
        {
            Synchronize();
            return At(offset);
        }

        public override void WriteDoubleWord(long offset, uint value)
        {
            Synchronize();
            At(offset) = offset == SR ? At(SR) & value : value;
            Schedule();
        }

        // The ticks until each flag of SR is set next: UIF, CC1IF, CC2IF.
        uint[] Distances() => Array.ConvertAll(new[] { 0u, At(CCR1), At(CCR2) }, match => (match - At(CNT) - 1 & 0xFFFF) + 1);

        void Synchronize()
        {
            if(machine.SystemBus.TryGetCurrentCPU(out var cpu)) cpu.SyncTime();
            Count();
        }

        void Count()
        {
            var now = (ulong)(machine.ClockSource.CurrentValue.TotalSeconds * frequency) / (At(PSC) + 1);
            var elapsed = (At(CR1) & CEN) != 0 ? now - ticks : 0;
            var distances = Distances();
            for(var flag = 0; flag < distances.Length; flag++)
            {
                if(distances[flag] <= elapsed) At(SR) |= 1u << flag;
            }
            (ticks, At(CNT)) = (now, (ushort)(At(CNT) + elapsed));
            IRQ.Set((At(SR) & At(DIER)) != 0);
        }

        void Schedule()
        {
            alarm.Limit = (ulong)Distances().Min() * (At(PSC) + 1);
            alarm.Enabled = (At(CR1) & CEN) != 0;
            IRQ.Set((At(SR) & At(DIER)) != 0);
        }
    }
}
